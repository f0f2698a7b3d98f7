package scenario

import (
	"narad/engine"
	"narad/env"
)

// Call is one of a step's calls to a node. Package report joins the calls with the nodes' events to
// explain a run.
type Call struct {
	Node   string
	End    env.Instant
	Status Status
	Err    error

	Produced []int              // the numbers of the messages that it sent
	Received []*engine.Delivery // what a consume got
	Settled  *engine.Delivery   // whose handle it used, or nil
}

// LastCall returns the step's latest call. There must be one.
func (r *Result) LastCall() *Call { return r.Calls[len(r.Calls)-1] }

// Abbreviate lists the names of messages, with ranges for those that count up.
func Abbreviate(names []string) string {
	list := make([]Delivery, len(names))
	for i, name := range names {
		list[i].Name = name
	}
	return abbreviate(list)
}
