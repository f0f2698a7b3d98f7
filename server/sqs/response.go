package sqs

// writer builds a response in either protocol. Each call appends to its buffer.
type writer interface {
	// begin starts the response to an action, or starts over. In XML, only an action with a result
	// has an element for it.
	begin(buf []byte, a *action)
	end(requestID string) []byte
	// failure returns a whole error response.
	failure(buf []byte, e *apiError, requestID string) []byte
	contentType() string
	size() int

	text(name, value string)
	bytes(name string, value []byte)
	// literal writes a number or a boolean.
	literal(name, value string)

	// open and close surround the items of a list, or the entries of a map. A collection that stays
	// empty is left out.
	open(c *collection)
	close(c *collection)
	// textItem writes a string. key is empty in a list.
	textItem(c *collection, key, value string)
	// beginItem and endItem surround the members of a structure.
	beginItem(c *collection, key string)
	endItem(c *collection)
}

// collection names a list or a map of a response.
type collection struct {
	member   string // in JSON
	element  string // in XML, repeated for each item
	key      string // the XML element of a map's keys; empty for a list
	required bool   // JSON has it even if it is empty
}

var (
	queueURLs         = &collection{member: "QueueUrls", element: "QueueUrl"}
	sourceQueueURLs   = &collection{member: "queueUrls", element: "QueueUrl", required: true}
	attributeMap      = &collection{member: "Attributes", element: "Attribute", key: "Name"}
	tagMap            = &collection{member: "Tags", element: "Tag", key: "Key"}
	messageList       = &collection{member: "Messages", element: "Message"}
	messageAttributes = &collection{member: "MessageAttributes", element: "MessageAttribute", key: "Name"}
	failedEntries     = &collection{member: "Failed", element: "BatchResultErrorEntry"}
	sentEntries       = &collection{member: "Successful", element: "SendMessageBatchResultEntry"}
	deletedEntries    = &collection{member: "Successful", element: "DeleteMessageBatchResultEntry"}
	changedEntries    = &collection{member: "Successful", element: "ChangeMessageVisibilityBatchResultEntry"}
	moveTaskList      = &collection{member: "Results", element: "ListMessageMoveTasksResultEntry", required: true}
)
