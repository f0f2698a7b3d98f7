package server

import (
	"net/http"

	"narad/cluster/health"
	"narad/engine"
	"narad/server/broker"
)

// topicBacklogBody sums the unfinished messages of all partitions.
type topicBacklogBody struct {
	Runnable int64 `json:"runnable_messages"` // see [health.Runnable]
	Backlog  int64 `json:"backlog_messages"`  // Waiting plus Leased
	Waiting  int64 `json:"waiting_messages"`
	Leased   int64 `json:"leased_messages"`
	Delayed  int64 `json:"delayed_messages"`
	// Unavailable is the number of partitions that the sums leave out.
	Unavailable int `json:"unavailable_partitions,omitzero"`
}

// getBacklog serves autoscalers. It leaves out a partition that it cannot count only if the request
// allows that, because a part must not pass for the whole with a caller that waits for zero.
func (s *Server) getBacklog(x *exchange) error {
	partial, err := x.flagParam("partial")
	if err != nil {
		return err
	}
	x.Detach() // it may open partitions, and ask other nodes
	view, err := x.call.DescribeTopic(x.topic, engine.AnyPartition)
	if err != nil {
		return err
	}
	body := topicBacklogBody{Runnable: health.Runnable(&view)}
	for i := range view.Partitions {
		p := &view.Partitions[i]
		counted := s.partitionBodyOf(p).backlogBody
		if counted == nil && partial {
			body.Unavailable++
			continue
		}
		if counted == nil {
			return broker.Errorf(broker.CodeUnavailable,
				"partition %d of %s is unavailable, so the backlog is not known; "+
					"partial=true counts the others", p.Partition, x.topic)
		}
		body.Waiting += counted.Waiting
		body.Leased += int64(counted.Leased)
		body.Delayed += p.Delayed
	}
	body.Backlog = body.Waiting + body.Leased
	return x.value(http.StatusOK, body)
}
