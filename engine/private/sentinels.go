package private

import "errors"

// The errors that the engine shares with its own packages. Package engine documents them.
var (
	ErrInvalid       = errors.New("invalid argument")
	ErrTopicNotFound = errors.New("topic not found")
	ErrTopicChanged  = errors.New("the topic was replaced concurrently")
	ErrEmpty         = errors.New("nothing to consume")
	ErrOffsetGone    = errors.New("the offset is gone")
	ErrLeaseGone     = errors.New("the lease is gone")
	ErrMessageGone   = errors.New("the message is gone")
	ErrDiskFull      = errors.New("the disk is nearly full")
	ErrRefused       = errors.New("the partition cannot be served")
	ErrNotPlaced     = errors.New("engine: the topic's directory is not in place yet")
)
