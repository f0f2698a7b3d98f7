package broker

import "time"

// Observer receives the events of all fronts, for metrics. It is called on every request, so it
// must be fast, and safe for concurrent use.
type Observer interface {
	// Started reports the start of a request. The request is in flight until Finished.
	Started()
	// Finished reports the end of a request.
	Finished(Request)
	// Waited reports the end of a receive.
	Waited(topic string, outcome WaitOutcome, took time.Duration)
	// ProduceRefused reports a message rejected by one of its topic's rules. reason is "schema",
	// "size_limit", "delayed_child" or "remote_child".
	ProduceRefused(topic, reason string)
	// Refused reports that a limit refused a request or evicted one. It must not block.
	Refused(limit string)
}

// Request describes a finished request. The strings become metric labels, so a client must not be
// able to choose them freely.
type Request struct {
	Protocol string // the front, such as "native"
	Route    string // the operation, such as "GET /v1/topics", or "unmatched"
	Method   string // GET, HEAD, POST, PUT, PATCH, DELETE, OPTIONS or "OTHER"
	Status   int    // the HTTP status, or 499 if the client disconnected first
	In, Out  int64  // body sizes; In counts only the bytes that were read

	Took time.Duration // set by [Call.End]
}

// WaitOutcome describes how a receive ended.
type WaitOutcome uint8

const (
	WaitHit       WaitOutcome = iota // messages were delivered
	WaitTimeout                      // the wait expired
	WaitCancelled                    // the client disconnected or the node is shutting down
	WaitNone                         // nothing was available and the client did not wait
)

func (o WaitOutcome) String() string {
	return [...]string{"hit", "timeout", "cancelled", "no_wait"}[o]
}

func (b *Broker) countProduceRefused(topic, reason string) {
	if b.opts.Observer != nil {
		b.opts.Observer.ProduceRefused(topic, reason)
	}
}
