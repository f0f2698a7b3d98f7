package engine

import (
	"narad/dispatch"
	"narad/ident"
)

// Key names a partition of this node.
type Key = ident.Key

// Address names a partition of one incarnation of a topic.
type Address = dispatch.Address

// Events of the dispatcher. Package dispatch describes them.
type (
	Dispatched          = dispatch.Dispatched
	Recognised          = dispatch.Recognised
	Stored              = dispatch.Stored
	DispatchFailed      = dispatch.DispatchFailed
	DispatchStalled     = dispatch.DispatchStalled
	DestinationHung     = dispatch.DestinationHung
	DestinationBehind   = dispatch.DestinationBehind
	DestinationCaughtUp = dispatch.DestinationCaughtUp
	RecordHeld          = dispatch.RecordHeld
	RecordDiscarded     = dispatch.RecordDiscarded
	Checkpointed        = dispatch.Checkpointed
	ParkingBegan        = dispatch.ParkingBegan
	Parked              = dispatch.Parked
	ParkedDelivered     = dispatch.ParkedDelivered
	ParkingEnded        = dispatch.ParkingEnded
	ParkingFailed       = dispatch.ParkingFailed
	ParkedDiscarded     = dispatch.ParkedDiscarded
)
