package cluster

// StuckMessage is an open message that will not finish without an operator.
type StuckMessage struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Offset    int64  `json:"offset"`
	// Stalls is set if its partition is plain, and has delivered nothing else for longer than a
	// lease because of its limit on acks. Otherwise consumers keep failing it or putting it off,
	// in a topic that keeps its jobs.
	Stalls bool `json:"stalls_partition,omitempty"`
	// Seconds is how long the stall has lasted, or else how long ago the message was first due.
	Seconds int64 `json:"seconds"`
}
