package client

import (
	"context"
	"net/http"
	"strconv"
	"time"
)

// MaxRedrive is the maximum, and the default, of [RedriveOptions.Max].
const MaxRedrive = 1000

// redriveWait is how long the server may work on one redrive request.
const redriveWait = 15 * time.Second

// RedriveOptions configures [Client.Redrive].
type RedriveOptions struct {
	To        string // a tracked topic; default: the topic that each message failed in
	Max       int    // limits the messages that are moved or refused
	Partition *int   // of the dead-letter topic; if nil, all
}

// RedriveResult counts the messages of a redrive.
type RedriveResult struct {
	Moved int `json:"moved"`
	// Refused messages stay in the dead-letter topic, behind the others. They have no destination
	// that takes them, or the user may not produce to it, or they do not match its schema.
	Refused int `json:"refused"`
}

// Redrive moves some of a dead-letter topic's messages back to their sources, or to o.To. It needs
// the consume grant on topic and the produce grant on each destination. It may return before it has
// reached o.Max; the topic had no message available if both counts are 0.
//
// No message is lost, but after a failure one can be in both topics. If a response is lost, the
// retry moves further messages, and the result counts only those.
func (c *Client) Redrive(
	ctx context.Context, topic string, o RedriveOptions,
) (result RedriveResult, err error) {
	var q params
	if o.To != "" {
		q.add("to", o.To)
	}
	if o.Max != 0 {
		q.add("max", strconv.Itoa(o.Max))
	}
	q.addInt("partition", o.Partition)
	_, err = c.do(ctx, call{
		method: http.MethodPost, path: topicPath(topic, "/redrive"), query: q.String(),
		wait: redriveWait, want: http.StatusOK, into: jsonResponse{&result},
	})
	return result, err
}
