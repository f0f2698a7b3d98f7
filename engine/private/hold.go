package private

import "time"

// HoldTime is how long a [Hold] lasts unless it is renewed.
const HoldTime = 15 * time.Second

// Hold keeps topics with DeleteAcked from removing their acked messages while a backup reads them.
// It replaces the hold with the same User and ID, so one for no topic releases that.
type Hold struct {
	User, ID string
	Topics   []string `json:",omitempty"`
	All      bool     `json:",omitempty"` // every topic, also those that are created later
}
