package private

import (
	"fmt"
)

// DeletedError says that a replay has met a tombstone, and so has found no damage. All offsets from
// there up to Next are tombstones.
type DeletedError struct{ Next int64 }

// A peer below metastore.LevelExpire reads Next from this text.
func (e DeletedError) Error() string {
	return fmt.Sprint("the message was acked and deleted; continue at offset ", e.Next)
}
