package private

import (
	"fmt"
	"strings"
)

// DeletedError says that a replay has met a tombstone, and so has found no damage. All offsets from
// there up to Next are tombstones.
type DeletedError struct{ Next int64 }

// Nodes exchange errors as texts, so this one must not change.
const deletedText = "the message was acked and deleted; continue at offset "

func (e DeletedError) Error() string { return fmt.Sprint(deletedText, e.Next) }

// ParseDeleted finds a DeletedError in the text of a peer's error.
func ParseDeleted(text string) (e DeletedError, found bool) {
	_, next, _ := strings.Cut(text, deletedText)
	_, err := fmt.Sscan(next, &e.Next)
	return e, err == nil
}
