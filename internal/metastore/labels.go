package metastore

import (
	"encoding/binary"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"unicode/utf8"
)

// Limits of a topic's properties and tags. The sizes are in bytes, and count keys and values.
const (
	MaxLabels          = 50 // entries of each kind
	MaxLabelKey        = 512
	MaxPropertiesBytes = 32 << 10
	MaxTagsBytes       = 80 << 10 // room for 50 SQS tags of 384 four-byte characters
)

// Annotations holds what clients store with a tracked topic, and the engine does not interpret.
// Zero fields are omitted from the topic's encoding.
type Annotations struct {
	Properties Labels `json:"properties,omitempty"` // settings that a front implements
	Tags       Labels `json:"tags,omitempty"`
	// ModifiedAt is when the settings or properties were last changed, in Unix seconds. It stays 0
	// in a topic that has never been given properties.
	ModifiedAt int64 `json:"modified_at,omitempty"`
	// RedriveTasks is the broker's record of the tasks that empty this topic. It names users and
	// other topics, so clients do not see it.
	RedriveTasks string `json:"redrive_tasks,omitempty"`
}

// Validate returns an error wrapping ErrInvalid if a topic cannot have these annotations.
func (a Annotations) Validate(tracked bool) error {
	if a != (Annotations{}) && !tracked {
		return fmt.Errorf("%w topic: properties and tags need a tracked topic", ErrInvalid)
	}
	if err := a.Properties.check("properties", MaxPropertiesBytes); err != nil {
		return err
	}
	return a.Tags.check("tags", MaxTagsBytes)
}

// Labels is an immutable map of strings, packed so that [Topic] stays comparable: the keys in
// order, each followed by its value, and each text preceded by its length in four bytes. The
// packing is never stored. In JSON it is an object.
type Labels string

// NewLabels packs a map.
func NewLabels(m map[string]string) Labels {
	var b []byte
	for _, key := range slices.Sorted(maps.Keys(m)) {
		for _, text := range []string{key, m[key]} {
			b = binary.BigEndian.AppendUint32(b, uint32(len(text)))
			b = append(b, text...)
		}
	}
	return Labels(b)
}

// cut removes the first text.
func (l Labels) cut() (text string, rest Labels) {
	end := 4 + binary.BigEndian.Uint32([]byte(l[:4]))
	return string(l[4:end]), l[end:]
}

// All yields the entries, sorted by key.
func (l Labels) All(yield func(key, value string) bool) {
	for l != "" {
		var key, value string
		key, l = l.cut()
		value, l = l.cut()
		if !yield(key, value) {
			return
		}
	}
}

// Get returns the value of a key, and whether there is one. It does not allocate.
func (l Labels) Get(key string) (string, bool) {
	for k, value := range l.All {
		if k == key {
			return value, true
		}
	}
	return "", false
}

// Len returns the number of entries.
func (l Labels) Len() (n int) {
	for range l.All {
		n++
	}
	return n
}

// Map returns the entries in a new map, or nil if there are none.
func (l Labels) Map() map[string]string {
	if l == "" {
		return nil
	}
	return maps.Collect(l.All)
}

// check refuses invalid UTF-8 too, because JSON would replace it and so change the record.
func (l Labels) check(what string, maxBytes int) error {
	size := 0
	for key, value := range l.All {
		if key == "" || len(key) > MaxLabelKey {
			return fmt.Errorf("%w %s: a key must have 1 to %d bytes", ErrInvalid, what, MaxLabelKey)
		}
		if !utf8.ValidString(key) || !utf8.ValidString(value) {
			return fmt.Errorf("%w %s: %.64q or its value is not UTF-8", ErrInvalid, what, key)
		}
		size += len(key) + len(value)
	}
	if n := l.Len(); n > MaxLabels {
		return fmt.Errorf("%w %s: the topic would have %d, the limit is %d", ErrInvalid, what, n, MaxLabels)
	}
	if size > maxBytes {
		return fmt.Errorf("%w %s: they would take %d bytes, the limit is %d", ErrInvalid, what, size, maxBytes)
	}
	return nil
}

// MarshalJSON implements [json.Marshaler].
func (l Labels) MarshalJSON() ([]byte, error) { return encodeJSON(l.Map()) }

// UnmarshalJSON implements [json.Unmarshaler].
func (l *Labels) UnmarshalJSON(text []byte) error {
	var m map[string]string
	err := json.Unmarshal(text, &m)
	*l = NewLabels(m)
	return err
}
