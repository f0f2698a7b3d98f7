package event

import (
	"narad/internal/base"
	"narad/internal/waitqueue"
)

// Token carries an event of a token or a hold in the wait queue of a topic.
type Token struct {
	Topic       string
	Incarnation base.Incarnation
	Event       waitqueue.Event
}

// IsEvent marks the type.
func (Token) IsEvent() {}
