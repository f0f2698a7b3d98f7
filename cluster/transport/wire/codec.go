package wire

import (
	"encoding/binary"
	"sync"
)

// Message is the body of a request or of a reply.
type Message interface {
	// Fields passes each field to c, in wire order.
	Fields(c *Codec)
}

// Errors of [Decode]. Both have the status [Refused].
var (
	ErrTrailing  = &Error{Refused, "trailing data"}
	ErrMalformed = &Error{Refused, "malformed message"}
)

// Codec encodes or decodes a message's fields. After a failure it decodes nothing more.
type Codec struct {
	data     []byte // the output so far, or the rest of the input
	decoding bool
	failed   bool
}

// codecs are pooled because a Codec escapes to the heap through the [Message] interface.
var codecs = sync.Pool{New: func() any { return new(Codec) }}

// run passes m's fields to a codec initialized to start, and returns its final state.
func run(start Codec, m Message) Codec {
	if m == nil {
		return start
	}
	c := codecs.Get().(*Codec)
	*c = start
	m.Fields(c)
	end := *c
	*c = Codec{}
	codecs.Put(c)
	return end
}

// Append appends the encoding of m to b. A nil message encodes to nothing.
func Append(b []byte, m Message) []byte { return run(Codec{data: b}, m).data }

// Decode decodes b into m, which must be zero. []byte fields alias b.
func Decode(b []byte, m Message) error {
	switch c := run(Codec{data: b, decoding: true}, m); {
	case c.failed:
		return ErrMalformed
	case len(c.data) > 0:
		return ErrTrailing
	}
	return nil
}

// Decoding reports whether c is decoding.
func (c *Codec) Decoding() bool { return c.decoding }

// Check makes decoding fail unless ok is true.
func (c *Codec) Check(ok bool) {
	if c.decoding && !ok {
		c.failed = true
		c.data = nil
	}
}

// More reports whether optional fields follow at the end of a message. The encoder writes them if
// present is true. The decoder reads them if bytes are left.
func (c *Codec) More(present bool) bool {
	if c.decoding {
		return len(c.data) > 0
	}
	return present
}

// take returns the next n bytes of the input, or nil.
func (c *Codec) take(n int) []byte {
	c.Check(n <= len(c.data))
	if c.failed || n == 0 {
		return nil
	}
	b := c.data[:n:n]
	c.data = c.data[n:]
	return b
}

type integer interface {
	~int | ~int8 | ~int16 | ~int32 | ~int64 | ~uint | ~uint8 | ~uint16 | ~uint32 | ~uint64
}

// Int encodes or decodes an integer or duration as a signed varint. The decoder rejects values that
// overflow T.
func Int[T integer](c *Codec, v *T) {
	if !c.decoding {
		c.data = binary.AppendVarint(c.data, int64(*v))
		return
	}
	x, n := binary.Varint(c.data)
	c.Check(n > 0 && int64(T(x)) == x)
	if !c.failed {
		*v = T(x)
		c.data = c.data[n:]
	}
}

// Bool encodes or decodes a bool as one byte.
func Bool(c *Codec, v *bool) {
	switch {
	case c.decoding:
		b := c.take(1)
		c.Check(b != nil && b[0] <= 1)
		*v = !c.failed && b[0] == 1
	case *v:
		c.data = append(c.data, 1)
	default:
		c.data = append(c.data, 0)
	}
}

// length encodes or decodes an item count. Each item takes at least one byte, so the decoder
// rejects a count above the remaining input. That bounds what a message can make it allocate.
func (c *Codec) length(n int) int {
	Int(c, &n)
	c.Check(n >= 0 && n <= len(c.data))
	if c.failed {
		return 0
	}
	return n
}

// String encodes or decodes a length-prefixed string.
func String[T ~string](c *Codec, v *T) {
	n := c.length(len(*v))
	if c.decoding {
		*v = T(c.take(n))
	} else {
		c.data = append(c.data, *v...)
	}
}

// Bytes encodes or decodes a length-prefixed byte slice. The decoded slice aliases the input, and
// is nil if empty.
func Bytes[T ~[]byte](c *Codec, v *T) {
	n := c.length(len(*v))
	if c.decoding {
		*v = c.take(n)
	} else {
		c.data = append(c.data, *v...)
	}
}

// List encodes or decodes a count followed by each item. The decoder rejects more than limit items.
func List[T any](c *Codec, v *[]T, limit int, item func(*Codec, *T)) {
	n := c.length(len(*v))
	c.Check(n <= limit)
	if c.decoding && !c.failed && n > 0 {
		*v = make([]T, n)
	}
	for i := 0; i < n && !c.failed; i++ {
		item(c, &(*v)[i])
	}
}

// Raw is an opaque message that another layer encodes.
type Raw []byte

// Fields implements [Message].
func (m *Raw) Fields(c *Codec) { Bytes(c, m) }
