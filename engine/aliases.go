package engine

import (
	"narad/dispatch"
	"narad/engine/event"
	"narad/engine/request"
	"narad/engine/view"
	"narad/ident"
)

// Arguments and results of the engine's methods.
type (
	TopicSpec      = request.TopicSpec  // a topic to create
	TopicPatch     = request.TopicPatch // new settings for a topic
	Message        = request.Message    // a message from a producer
	BatchError     = request.BatchError // the message for which a batch was refused
	ConsumeRequest = request.Consume    // a request for messages
	Delivery       = request.Delivery   // a leased message
	TopicView      = view.Topic         // a topic as far as memory knows it
	PartitionView  = view.Partition     // a partition as far as memory knows it
	PartitionStats = view.Stats         // a partition as it is now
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
	Rerouted            = dispatch.Rerouted
	Inherited           = dispatch.Inherited
	InheritanceFailed   = dispatch.InheritanceFailed
	DetourBegan         = dispatch.DetourBegan
	DetourEnded         = dispatch.DetourEnded
	ParkingBegan        = dispatch.ParkingBegan
	Parked              = dispatch.Parked
	ParkedDelivered     = dispatch.ParkedDelivered
	ParkingEnded        = dispatch.ParkingEnded
	ParkingFailed       = dispatch.ParkingFailed
	ParkedDiscarded     = dispatch.ParkedDiscarded
)

// Events of the engine, and the types of their fields. Package event describes them.
type (
	Event             = event.Event
	WaiterID          = event.WaiterID
	Handout           = event.Handout
	Cause             = event.Cause
	Drop              = event.Drop
	Accepted          = event.Accepted
	Acked             = event.Acked
	ChangePending     = event.ChangePending
	CleanMarkIgnored  = event.CleanMarkIgnored
	ClockMarkIgnored  = event.ClockMarkIgnored
	Consumer          = event.Consumer
	ConsumerSnapshot  = event.ConsumerSnapshot
	CorruptSkipped    = event.CorruptSkipped
	Delivered         = event.Delivered
	DirectoryKept     = event.DirectoryKept
	DiskFull          = event.DiskFull
	DiskHasRoom       = event.DiskHasRoom
	FrontierClamped   = event.FrontierClamped
	FrontierJumped    = event.FrontierJumped
	HandleRefused     = event.HandleRefused
	JumpLost          = event.JumpLost
	LeaseEnded        = event.LeaseEnded
	LeaseExtended     = event.LeaseExtended
	LeaseTableDropped = event.LeaseTableDropped
	LeaseTableOpened  = event.LeaseTableOpened
	Leased            = event.Leased
	LeasesExpired     = event.LeasesExpired
	LimitsSet         = event.LimitsSet
	Log               = event.Log
	OpenRefused       = event.OpenRefused
	Opened            = event.Opened
	PartitionRefused  = event.PartitionRefused
	PartitionServed   = event.PartitionServed
	PumpPass          = event.PumpPass
	PumpPutBack       = event.PumpPutBack
	Replayed          = event.Replayed
	ReportedLate      = event.ReportedLate
	ReserveRemoved    = event.ReserveRemoved
	RetentionFailed   = event.RetentionFailed
	RetentionRemoved  = event.RetentionRemoved
	RetentionRun      = event.RetentionRun
	RetireFailed      = event.RetireFailed
	SetAside          = event.SetAside
	StaleRemoved      = event.StaleRemoved
	TidyFailed        = event.TidyFailed
	TopicAltered      = event.TopicAltered
	TopicCreated      = event.TopicCreated
	TopicDeleted      = event.TopicDeleted
	TopicOpened       = event.TopicOpened
	TopicPurged       = event.TopicPurged
	TopicRefused      = event.TopicRefused
	TopicServed       = event.TopicServed
	WAL               = event.WAL
	WaiterJoined      = event.WaiterJoined
	WaiterLeft        = event.WaiterLeft
	WaiterServed      = event.WaiterServed
	Withheld          = event.Withheld
)

// Values in events.
const (
	HandoutScan   = event.HandoutScan
	HandoutPump   = event.HandoutPump
	CauseNack     = event.CauseNack
	CauseCancel   = event.CauseCancel
	CauseReadFail = event.CauseReadFail
	CauseCut      = event.CauseCut
	DropRetired   = event.DropRetired
	DropIdle      = event.DropIdle
)
