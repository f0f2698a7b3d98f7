package server

import (
	"net/http"

	"narad/engine"
	"narad/server/broker"
)

// topicBacklogBody sums the unfinished messages of all partitions.
type topicBacklogBody struct {
	Backlog int64 `json:"backlog_messages"` // Waiting plus Leased
	Waiting int64 `json:"waiting_messages"`
	Leased  int64 `json:"leased_messages"`
	Delayed int64 `json:"delayed_messages"`
}

// getBacklog serves autoscalers. It fails unless it can count every partition, because a part that
// passed for the whole would take workers away during an outage.
func (s *Server) getBacklog(x *exchange) error {
	x.Detach() // it may open partitions, and ask other nodes
	view, err := x.call.DescribeTopic(x.topic, engine.AnyPartition)
	if err != nil {
		return err
	}
	var body topicBacklogBody
	for i := range view.Partitions {
		p := &view.Partitions[i]
		counted := s.partitionBodyOf(p).backlogBody
		if counted == nil {
			return broker.Errorf(broker.CodeUnavailable,
				"partition %d of %s is unavailable, so the backlog is not known", p.Partition, x.topic)
		}
		body.Waiting += counted.Waiting
		body.Leased += int64(counted.Leased)
		body.Delayed += p.Delayed
	}
	body.Backlog = body.Waiting + body.Leased
	return x.value(http.StatusOK, body)
}
