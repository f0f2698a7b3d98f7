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

// Event is something that happened. Packages event and dispatch have its types.
type Event = event.Event
