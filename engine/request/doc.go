// Package request has the values that callers pass to an engine, and the rules that make them
// valid. The rules need no state of an engine. Package engine has an alias for each type.
package request

import (
	"errors"
	"fmt"

	"narad/waitqueue"
)

// Limits that are part of the contract.
const (
	MaxPayload    = 1 << 20 // bytes of one message's payload
	MaxKey        = 1 << 16 // bytes of one message's key
	MaxPartitions = 108     // of one topic
	// of the caps of a topic, so that the memory of a lease table stays bounded
	MaxCap = 1 << 20
)

// AnyPartition stands for no particular partition.
const AnyPartition = waitqueue.Any

// Reasons for which a request is not valid.
var (
	ErrInvalid      = errors.New("invalid argument")
	ErrTooLarge     = errors.New("message too large")
	ErrTopicChanged = errors.New("the topic was replaced meanwhile")
)

// OutOfRange returns an ErrInvalid that names a field, its value and its range.
func OutOfRange(field string, value any, allowed string) error {
	return fmt.Errorf("%w: %s is %v, allowed is %s", ErrInvalid, field, value, allowed)
}
