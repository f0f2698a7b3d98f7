package waitqueue

import "narad/env"

// Event reports a step in the life of a token or of a hold.
type Event struct {
	Step   Step
	Holder string
	Seq    uint64 // the place of the token in the line
	Popped bool   // the pump is deciding about the token
	Hold   HoldID
	At     env.Instant
	Until  env.Instant // when the token or the hold lapses
}

// Step is the kind of an [Event].
type Step string

// The steps of a token.
const (
	TokenJoined   Step = "token joined"
	TokenReplaced Step = "token replaced"
	TokenLeft     Step = "token left"
	TokenSpent    Step = "token spent" // a hold begins
)

// The ends of a hold.
const (
	HoldClaimed Step = "hold claimed"
	HoldPassed  Step = "hold passed"
	HoldLapsed  Step = "hold lapsed"
	HoldDropped Step = "hold dropped" // the holder or the topic is gone
)

// observe needs q.mu.
func (q *Queue) observe(v Event) {
	v.At = q.pump.env.Now()
	q.source.Observe(v)
}
