package wire

import (
	"encoding/binary"
	"sync"
)

// Message is the body of a request or of a reply.
type Message interface {
	// Fields passes each field to c, in the order of the wire.
	Fields(c *Codec)
}

// Errors of [Decode]. Both have the status [Refused].
var (
	ErrTrailing  = &Error{Refused, "trailing data"}
	ErrMalformed = &Error{Refused, "malformed message"}
)

// Codec writes the fields of a message or reads them. After a failure it reads nothing more.
type Codec struct {
	data     []byte // the output so far, or the rest of the input
	decoding bool
	failed   bool
}

var codecs = sync.Pool{New: func() any { return new(Codec) }}

// run passes the fields of m to a codec that begins as start, and returns its final state.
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

// Append appends the bytes of m to b. A nil message has no bytes.
func Append(b []byte, m Message) []byte { return run(Codec{data: b}, m).data }

// Decode fills the zero message m from b. Fields of type []byte point into b.
func Decode(b []byte, m Message) error {
	switch c := run(Codec{data: b, decoding: true}, m); {
	case c.failed:
		return ErrMalformed
	case len(c.data) > 0:
		return ErrTrailing
	}
	return nil
}

// Decoding reports whether c reads.
func (c *Codec) Decoding() bool { return c.decoding }

// Check makes the decoding fail unless ok holds.
func (c *Codec) Check(ok bool) {
	if c.decoding && !ok {
		c.failed, c.data = true, nil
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
	if c.Check(n <= len(c.data)); c.failed || n == 0 {
		return nil
	}
	b := c.data[:n:n]
	c.data = c.data[n:]
	return b
}

type integer interface {
	~int | ~int8 | ~int16 | ~int32 | ~int64 | ~uint | ~uint8 | ~uint16 | ~uint32 | ~uint64
}

// Int codes an integer or a duration as a signed varint. The decoder refuses a value that does not
// fit into T.
func Int[T integer](c *Codec, v *T) {
	if !c.decoding {
		c.data = binary.AppendVarint(c.data, int64(*v))
		return
	}
	x, n := binary.Varint(c.data)
	if c.Check(n > 0 && int64(T(x)) == x); !c.failed {
		*v, c.data = T(x), c.data[n:]
	}
}

// Bool codes a truth value as one byte.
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

// length codes a number of items. Each item takes a byte at least.
func (c *Codec) length(n int) int {
	Int(c, &n)
	if c.Check(n >= 0 && n <= len(c.data)); c.failed {
		return 0
	}
	return n
}

// String codes a length and a text.
func String[T ~string](c *Codec, v *T) {
	if n := c.length(len(*v)); c.decoding {
		*v = T(c.take(n))
	} else {
		c.data = append(c.data, *v...)
	}
}

// Bytes codes a length and bytes. The decoded slice points into the input; an empty one is nil.
func Bytes[T ~[]byte](c *Codec, v *T) {
	if n := c.length(len(*v)); c.decoding {
		*v = c.take(n)
	} else {
		c.data = append(c.data, *v...)
	}
}

// Fixed codes the bytes of an array, without a length.
func Fixed(c *Codec, v []byte) {
	if c.decoding {
		copy(v, c.take(len(v)))
	} else {
		c.data = append(c.data, v...)
	}
}

// List codes a count and each item. The decoder refuses more than limit items.
func List[T any](c *Codec, v *[]T, limit int, item func(*Codec, *T)) {
	n := c.length(len(*v))
	if c.Check(n <= limit); c.decoding && !c.failed && n > 0 {
		*v = make([]T, n)
	}
	for i := 0; i < n && !c.failed; i++ {
		item(c, &(*v)[i])
	}
}

// Raw is a message of bytes that another layer encodes.
type Raw []byte

// Fields implements [Message].
func (m *Raw) Fields(c *Codec) { Bytes(c, m) }
