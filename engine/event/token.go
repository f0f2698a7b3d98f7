package event

import (
	"narad/ident"
	"narad/waitqueue"
)

// Token carries an event of a token or a hold in the wait queue of a topic.
type Token struct {
	Topic       string
	Incarnation ident.Incarnation
	Event       waitqueue.Event
}

// IsEvent marks the type.
func (Token) IsEvent() {}
