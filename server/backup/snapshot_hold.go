package backup

import (
	"context"
	"crypto/rand"
	"net/http"
	"slices"

	"narad/engine/private"
)

// holdRenewal also bounds how long a node that has restarted is without the hold.
const holdRenewal = private.HoldTime / 7

// hold keeps the topics from removing what a round has yet to read, until release is called. A
// request that fails is no error, because the round notices any message that it has missed.
func (s *snapshot) hold(ctx context.Context) (release func()) {
	var request struct {
		Topics []string `json:"topics,omitempty"`
		All    bool     `json:"all,omitempty"`
	}
	request.All = s.isBackup
	for _, t := range s.sorted() {
		if !s.isBackup && !s.isSingle {
			request.Topics = append(request.Topics, t.name)
		}
		if !s.isBackup && t.topic != nil && s.readsParent(t.topic) {
			request.Topics = append(request.Topics, t.topic.Parent)
		}
	}
	if !request.All && len(request.Topics) == 0 {
		return func() {}
	}
	request.Topics = slices.Compact(slices.Sorted(slices.Values(request.Topics)))

	path := "/v1/holds/" + rand.Text()
	send := func(method string, body any) {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 2*holdRenewal)
		defer cancel()
		_ = s.Client.Call(ctx, method, path, nil, body, nil)
	}
	send(http.MethodPut, request)
	renewing, stop := context.WithCancel(ctx)
	released := make(chan struct{})
	go func() {
		defer close(released)
		for sleep(renewing, holdRenewal) == nil {
			send(http.MethodPut, request)
		}
		send(http.MethodDelete, nil)
	}()
	return func() {
		stop()
		<-released
	}
}
