package metastore

import (
	"encoding/binary"
	"encoding/json"
)

// Retry holds the settings of a tracked topic. All fields are zero for a plain topic, and are then
// omitted from its encoding.
type Retry struct {
	// Tracked gives messages IDs, headers, delays and delivery counts. It is never turned off.
	Tracked bool    `json:"tracked,omitempty"`
	Backoff Backoff `json:"backoff_ms,omitempty"`
	// After MaxDeliveries failures a message goes to DeadLetterTopic. Both or neither are set.
	MaxDeliveries   int32  `json:"max_deliveries,omitempty"`
	DeadLetterTopic string `json:"dead_letter_topic,omitempty"`
	// A message is dropped as a duplicate if one of the DedupRecords records before it in its
	// partition has the same ID and was sent within DedupWindowMs of it.
	DedupWindowMs int64 `json:"dedup_window_ms,omitempty"`
	DedupRecords  int32 `json:"dedup_records,omitempty"`
}

// Defaults for the deduplication settings of a tracked topic.
const (
	DefaultDedupWindowMs = 600_000
	DefaultDedupRecords  = 100_000
)

// Backoff lists the pauses after a message's first, second and later failures. It is packed into a
// string so that [Topic] stays comparable. In JSON it is an array of milliseconds.
type Backoff string

// NewBackoff packs pauses given in milliseconds.
func NewBackoff(pausesMs ...int64) Backoff {
	var b []byte
	for _, ms := range pausesMs {
		b = binary.BigEndian.AppendUint64(b, uint64(ms))
	}
	return Backoff(b)
}

// PausesMs returns the pauses in milliseconds.
func (b Backoff) PausesMs() (pauses []int64) {
	for ; len(b) >= 8; b = b[8:] {
		pauses = append(pauses, int64(binary.BigEndian.Uint64([]byte(b[:8]))))
	}
	return pauses
}

// MarshalJSON implements [json.Marshaler].
func (b Backoff) MarshalJSON() ([]byte, error) { return json.Marshal(b.PausesMs()) }

// UnmarshalJSON implements [json.Unmarshaler].
func (b *Backoff) UnmarshalJSON(text []byte) error {
	var pauses []int64
	err := json.Unmarshal(text, &pauses)
	*b = NewBackoff(pauses...)
	return err
}
