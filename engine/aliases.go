package engine

import (
	"narad/engine/event"
	"narad/internal/base"
	"narad/internal/dispatch"
)

// Key names a partition of this node.
type Key = base.Key

// Address names a partition of one incarnation of a topic.
type Address = dispatch.Address

// Event is something that happened. Packages event and dispatch have its types.
type Event = event.Event
