package check

import (
	"narad/cluster/consume"
	"narad/engine/waitqueue"
)

// This file counts the situations that the checks of tokens.go need in order to prove something. It
// judges nothing. The IDs are those of docs/requirements.md.
const (
	goalNotifiedAfterPass = "S-27"
	goalHoldClaimed       = "S-28 claim"
	goalHoldPassed        = "S-28 pass"
	goalHoldLapsed        = "S-28 deadline"
	goalPassedOn          = "S-29"
	goalReplacedInFlight  = "S-30"
	goalShareRefused      = "S-31"
)

// reachAtRequester counts the goals that an event on the consumer's node reaches.
func (ck *tokenChecker) reachAtRequester(v consume.Event) {
	switch v.Step {
	case consume.PassedOn:
		ck.Goal(goalPassedOn)
	case consume.ShareRefused:
		ck.Goal(goalShareRefused)
	}
}

// reachAtOwner counts the goals that an event in an owner's wait queue reaches.
func (ck *tokenChecker) reachAtOwner(s *waitShadow, v waitqueue.Event) {
	switch v.Step {
	case waitqueue.TokenJoined, waitqueue.TokenReplaced:
		if v.Popped {
			ck.Goal(goalReplacedInFlight)
		}
	case waitqueue.TokenSpent:
		if v.At == s.passed {
			ck.Goal(goalNotifiedAfterPass)
		}
	case waitqueue.HoldClaimed:
		ck.Goal(goalHoldClaimed)
	case waitqueue.HoldPassed:
		ck.Goal(goalHoldPassed)
		s.passed = v.At
	case waitqueue.HoldLapsed:
		ck.Goal(goalHoldLapsed)
	}
}
