package model

import (
	"fmt"
	"time"

	"github.com/anishathalye/porcupine"
)

// TopicOp is the kind of a client's operation on a topic name.
type TopicOp uint8

// Operations on a topic name.
const (
	TopicCreate TopicOp = iota
	TopicGet
	TopicDelete
	TopicPurge
)

// TopicOutput is the response that the client received.
type TopicOutput struct {
	Result TopicResult
	ID     string // of a successful create, get or purge
}

// TopicResult is the outcome of an operation.
type TopicResult uint8

// Results.
const (
	TopicDone TopicResult = iota
	// a create found the name taken; the other operations found no such topic
	TopicRefused
	// no response: the operation may or may not have taken effect, at the latest by the node's next
	// crash
	TopicUnknown
)

// TopicInput is an operation.
type TopicInput struct {
	Op TopicOp
	// Fresh is set for a get that returned an incarnation which no create or purge returned. Such
	// an incarnation can only come from an operation that got no response.
	Fresh bool
}

// topicState is the incarnation that a name refers to.
type topicState struct {
	exists bool
	// empty until first observed, if the create or purge got no response
	id string
}

// Topic is the sequential specification of one topic name. Every acknowledged operation is durable,
// so a crash changes nothing except to end the operations in progress.
//
//	create(id)  absent → id              refused: exists
//	get(id)     exists, as id            refused: absent
//	delete      exists → absent          refused: absent
//	purge(id)   exists → id              refused: absent
func Topic() porcupine.Model {
	return (&porcupine.NondeterministicModel{
		Init: func() []any { return []any{topicState{}} },
		Step: func(state, input, output any) []any {
			return stepTopic(state.(topicState), input.(TopicInput), output.(TopicOutput))
		},
		Equal:             func(a, b any) bool { return a == b },
		DescribeOperation: func(in, out any) string { return describeTopic(in.(TopicInput), out.(TopicOutput)) },
		DescribeState:     func(s any) string { return fmt.Sprintf("%+v", s.(topicState)) },
	}).ToModel()
}

// stepTopic returns the states that may follow an operation. Without a response, it may or may not
// have taken effect.
func stepTopic(s topicState, in TopicInput, out TopicOutput) (next []any) {
	able := s.exists
	if in.Op == TopicCreate {
		able = !s.exists
	}
	if out.Result != TopicRefused && able {
		if to, ok := s.after(in, out); ok {
			next = append(next, to)
		}
	}
	rightlyRefused := out.Result == TopicRefused && !able
	if out.Result == TopicUnknown || rightlyRefused {
		next = append(next, s)
	}
	return next
}

// after returns the state after a successful operation. ok is false for a get that found another
// incarnation.
func (s topicState) after(in TopicInput, out TopicOutput) (to topicState, ok bool) {
	switch in.Op {
	case TopicDelete:
		return topicState{}, true
	case TopicGet:
		if out.Result == TopicUnknown {
			return s, true
		}
		firstSight := s.id == "" && in.Fresh
		return topicState{true, out.ID}, s.id == out.ID || firstSight
	}
	return topicState{true, out.ID}, true
}

func describeTopic(in TopicInput, out TopicOutput) string {
	op := [...]string{"create", "get", "delete", "purge"}[in.Op]
	result := [...]string{"done", "refused", "no response"}[out.Result]
	if out.ID != "" {
		result += " " + out.ID
	}
	return op + " → " + result
}

// TopicHistory collects the operations of clients on one topic name.
type TopicHistory struct {
	ops      []porcupine.Operation
	returned map[string]bool // IDs returned by creates and purges
}

// topicNever is later than the end of any run.
const topicNever = int64(1) << 61

// Add records an operation. If it got no response, ret is a time by which it has certainly ended,
// or 0 if unknown.
func (h *TopicHistory) Add(client int, op TopicOp, out TopicOutput, call, ret int64) {
	if h.returned == nil {
		h.returned = map[string]bool{}
	}
	if out.Result == TopicUnknown {
		out.ID = ""
		if ret == 0 {
			ret = topicNever
		}
	}
	if op == TopicCreate || op == TopicPurge {
		h.returned[out.ID] = true
	}
	h.ops = append(h.ops, porcupine.Operation{
		ClientId: client, Input: TopicInput{Op: op}, Call: call, Output: out, Return: ret,
	})
}

// Crash records that the node crashed at now. Any operation in progress has taken effect by then or
// never will.
func (h *TopicHistory) Crash(now int64) {
	for i := range h.ops {
		if h.ops[i].Return == topicNever {
			h.ops[i].Return = max(now, h.ops[i].Call)
		}
	}
}

// Operations returns the history for porcupine.
func (h *TopicHistory) Operations() []porcupine.Operation {
	for i := range h.ops {
		in := h.ops[i].Input.(TopicInput)
		in.Fresh = in.Op == TopicGet && !h.returned[h.ops[i].Output.(TopicOutput).ID]
		h.ops[i].Input = in
	}
	return h.ops
}

// String lists the history in order of completion.
func (h *TopicHistory) String() string {
	text := ""
	for _, op := range h.ops {
		what := describeTopic(op.Input.(TopicInput), op.Output.(TopicOutput))
		text += fmt.Sprintf("  %12v … %-12v %s\n", time.Duration(op.Call), time.Duration(op.Return), what)
	}
	return text
}
