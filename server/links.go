package server

import (
	"cmp"
	"encoding/json"
	"net/http"
	"slices"

	"narad/cluster/fanout"
	"narad/cluster/remote"
	"narad/internal/base"
	"narad/internal/metastore"
	"narad/server/broker"
)

// linksBody is the part of a topic's wire form that describes its fan-out links.
type linksBody struct {
	Role          string   `json:"role,omitempty"`
	Children      []string `json:"children,omitempty"`
	Parent        string   `json:"parent,omitempty"`
	AttachEpoch   string   `json:"attach_epoch,omitempty"`
	DelayMs       int64    `json:"fanout_delay_ms,omitempty"`
	AttachOffsets []int64  `json:"attach_offsets,omitempty"` // indexed by parent partition
	Paused        bool     `json:"paused,omitempty"`

	Remote *remoteLinkBody `json:"remote,omitempty"`
}

// linksOf returns a topic's links, including the names that hideLinks may have to remove.
func linksOf(state *metastore.State, topic string) linksBody {
	b := linksBody{Role: "standalone", Parent: state.Parent(topic)}
	for _, l := range state.Children(topic) {
		b.Role = "parent"
		b.Children = append(b.Children, l.Child)
	}
	if l, ok := state.Link(b.Parent, topic); ok {
		return childLinks(b.Parent, &l)
	}
	return b
}

// hideLinks removes the names that the user may not see.
func (x *exchange) hideLinks(b linksBody) linksBody {
	if b.Parent != "" && !x.call.MaySee(b.Parent) {
		b.Parent = ""
	}
	hidden := func(child string) bool { return !x.call.MaySee(child) }
	b.Children = slices.DeleteFunc(b.Children, hidden)
	return b
}

// childLinks describes l from the child's side.
func childLinks(parent string, l *metastore.Link) linksBody {
	b := linksBody{
		Role:        "child",
		Parent:      parent,
		AttachEpoch: l.Epoch,
		DelayMs:     l.DelayMs,
		Paused:      l.Pause.Paused,
	}
	for _, start := range l.Starts {
		b.AttachOffsets = append(b.AttachOffsets, start.Offset)
	}
	return b
}

// childBody is the wire form of a link and its progress.
type childBody struct {
	Name        string       `json:"name"`
	DelayMs     int64        `json:"delay_ms"`
	Lag         int64        `json:"lag_messages"`
	LagComplete bool         `json:"lag_complete"`
	Dropped     int64        `json:"dropped_messages,omitempty"`
	State       string       `json:"state"`
	Paused      bool         `json:"paused,omitempty"`
	PauseReason string       `json:"pause_reason,omitempty"`
	Partitions  []cursorBody `json:"partitions,omitempty"`

	// Set for remote children only.
	Remote *remoteLinkBody `json:"remote,omitempty"`
	*remote.Status
}

// cursorBody is a link's progress through one parent partition.
type cursorBody struct {
	Partition     int32  `json:"partition"`
	Node          string `json:"node"`
	Start         int64  `json:"start_offset"`
	Next          int64  `json:"next_offset"`
	HighWatermark int64  `json:"high_watermark"`
	AckFrontier   int64  `json:"ack_frontier"` // the parent's own consumer frontier
	State         string `json:"state"`
	Starting      bool   `json:"starting,omitempty"`

	Ahead json.RawMessage `json:"copied_ahead,omitempty"` // a [fanout.Ahead]

	*remote.Cursor // remote children only
}

// listChildren reports the progress of the children that the user may see.
func (s *Server) listChildren(x *exchange) error {
	partitions, err := x.flagParam("partitions")
	if err != nil {
		return err
	}
	parent, err := x.call.ReadTopic(x.topic)
	if err != nil {
		return err
	}

	// The cursors are gathered even if the response omits them.
	cursors := int(parent.Partitions) * len(s.state().Children(parent.Name))
	cursorBytes := cursors * cursorReadBytes
	if err := x.call.ReserveRead(broker.PartitionReadBytes + int64(cursorBytes)); err != nil {
		return err
	}
	var all []fanout.Child
	if s.children != nil {
		all = s.children.Children(parent)
	}
	if err := x.call.TakeCPU(cursorBytes); err != nil {
		return err
	}

	children := []childBody{}
	for _, c := range all {
		if !x.call.MaySee(c.Child) {
			continue
		}
		b := s.childBodyOf(&c)
		x.addRemote(&b, &c)
		if !partitions {
			b.Partitions = nil
		}
		children = append(children, b)
	}
	return x.value(http.StatusOK, struct {
		Parent   string           `json:"parent"`
		ParentID base.Incarnation `json:"parent_id"`
		Children []childBody      `json:"children"`
	}{parent.Name, parent.ID, children})
}

func (s *Server) childBodyOf(c *fanout.Child) childBody {
	b := childBody{
		Name:        c.Child,
		DelayMs:     c.DelayMs,
		Lag:         c.Lag,
		LagComplete: c.Complete,
		Dropped:     c.Dropped,
		Paused:      c.Pause.Paused,
		PauseReason: c.Pause.Reason,
		Partitions:  make([]cursorBody, 0, len(c.Partitions)),
	}
	failing := !c.Complete
	for _, p := range c.Partitions {
		failing = failing || p.Failing
		var ahead []byte
		if c.Remote == nil {
			ahead = p.Detail
		}
		b.Partitions = append(b.Partitions, cursorBody{
			Partition:     p.Of.Partition,
			Node:          cmp.Or(p.Of.Node, s.opts.NodeID),
			Start:         c.Start(p.Of.Partition).Offset,
			Next:          p.Next,
			HighWatermark: p.Of.End,
			AckFrontier:   p.Of.Frontier,
			State:         childState(b.Paused, p.Failing),
			Starting:      p.Starting,
			Ahead:         ahead,
		})
	}
	b.State = childState(b.Paused, failing)
	return b
}

func childState(paused, failing bool) string {
	switch {
	case failing:
		return "unavailable"
	case paused:
		return "paused"
	}
	return "running"
}
