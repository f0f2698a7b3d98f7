package engine

import (
	"fmt"
	"time"
)

// Limits that are part of the contract.
const (
	MaxPayload    = 1 << 20   // bytes of one message's payload
	MaxKey        = 1 << 16   // bytes of one message's key
	MaxPartitions = 108       // of one topic
	MaxWait       = time.Hour // of one consume
	// of the caps of a topic, so that the memory of a lease table stays bounded
	MaxCap = 1 << 20
)

// outOfRange returns an ErrInvalid that names a field, its value and its range.
func outOfRange(field string, value any, allowed string) error {
	return fmt.Errorf("%w: %s is %v, allowed is %s", ErrInvalid, field, value, allowed)
}
