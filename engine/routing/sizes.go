package routing

import "narad/internal/base"

// SizeQuestion asks a node what it holds of a topic that has a size limit.
type SizeQuestion struct {
	Topic       string
	Incarnation base.Incarnation
	Full        bool `json:",omitzero"` // the asking node has found the topic at its limit
}

// TopicSize is a node's answer to a [SizeQuestion], in bytes.
type TopicSize struct {
	// Partitions has those that the node owns or leads, and can read.
	Partitions map[int32]int64 `json:",omitempty"`
	// InTransit is what the node has accepted, and still keeps in its WAL or its spill logs.
	InTransit int64 `json:",omitzero"`
}
