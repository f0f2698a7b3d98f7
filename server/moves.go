package server

import (
	"net/http"
	"strconv"

	"narad/cluster"
	"narad/internal/metastore"
)

// moveBody is the wire form of a move.
type moveBody struct {
	Topic       string                `json:"topic"`
	Partition   int32                 `json:"partition"`
	From        string                `json:"from"`
	To          string                `json:"to"`
	FromStatus  string                `json:"from_status"`
	ToStatus    string                `json:"to_status"`
	Blocked     string                `json:"blocked,omitempty"`
	Worker      *cluster.MoveProgress `json:"worker,omitempty"`
	WorkerError string                `json:"worker_error,omitempty"`
}

func newMoveBody(m cluster.Move) moveBody {
	return moveBody{
		Topic:      m.Topic,
		Partition:  m.Partition,
		From:       m.From.ID,
		To:         m.To.ID,
		FromStatus: memberStatus(m.From),
		ToStatus:   memberStatus(m.To),
		Blocked:    m.Blocked(),
	}
}

func memberStatus(m metastore.Member) string {
	switch {
	case m.Removed:
		return "not_a_member"
	case m.Dead:
		return "dead"
	case m.Draining:
		return "draining"
	}
	return "alive"
}

// addWorker adds the target's progress report, if the target was queried.
func (b *moveBody) addWorker(target cluster.MemberView) {
	if target.StatusErr != nil {
		b.WorkerError = target.StatusErr.Error()
	}
	if target.Status == nil {
		return
	}
	for _, p := range target.Status.Work.Moves {
		if p.Topic == b.Topic && p.Partition == b.Partition {
			b.Worker = &p
		}
	}
}

// moves lists the moves in progress. With detail=true it asks the members how far each has got.
func (s *Server) moves(x *exchange) error {
	detail, err := x.flagParam("detail")
	if err != nil {
		return err
	}
	if err := x.call.ReserveRead(clusterReadBytes); err != nil {
		return err
	}
	moves := s.opts.Cluster.Moves()
	var asked []cluster.MemberView
	if detail && len(moves) > 0 {
		asked = s.opts.Cluster.AskMembers(true)
	}
	bodies := make([]moveBody, len(moves))
	for i, m := range moves {
		bodies[i] = newMoveBody(m)
		bodies[i].addWorker(findMember(asked, m.To.ID))
	}
	return x.value(http.StatusOK, map[string]any{"moves": bodies})
}

func (s *Server) abortMove(x *exchange) error {
	q, err := x.query()
	if err != nil {
		return err
	}
	partition, err := strconv.ParseUint(x.r.PathValue("partition"), 10, 31)
	if err != nil {
		return badf("partition must be a non-negative integer")
	}
	target, _, err := q.single("target")
	if err != nil {
		return err
	}
	move, err := s.opts.Cluster.AbortMove(x.topic, int32(partition), target, x.call.Guard)
	if err != nil {
		return err
	}
	note := "the partition stays at " + move.From.ID
	if move.From.Draining {
		note += " until the decommission moves it again"
	}
	return x.value(http.StatusAccepted, map[string]any{"move": newMoveBody(move), "note": note})
}
