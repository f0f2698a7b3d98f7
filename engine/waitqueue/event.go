package waitqueue

import "narad/env"

// Event reports a state change of a token or a hold.
type Event struct {
	Step   Step
	Holder string
	Seq    uint64 // the token's position in the queue
	Popped bool   // the pump has popped the token
	Hold   HoldID
	At     env.Instant
	Until  env.Instant // when the token or hold expires
}

// Step is the kind of an [Event].
type Step string

// Token transitions.
const (
	TokenJoined   Step = "token joined"
	TokenReplaced Step = "token replaced"
	TokenLeft     Step = "token left"
	TokenSpent    Step = "token spent" // a hold begins
)

// The ways a hold can end.
const (
	HoldClaimed Step = "hold claimed"
	HoldPassed  Step = "hold passed"
	HoldLapsed  Step = "hold lapsed"
	HoldDropped Step = "hold dropped" // the holder or the topic is gone
)

// observe timestamps v and passes it to the source. The caller must hold q.mu.
func (q *Queue) observe(v Event) {
	v.At = q.pump.env.Now()
	q.source.Observe(v)
}
