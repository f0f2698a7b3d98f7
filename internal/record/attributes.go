package record

import (
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"unicode"
)

// The field types of a message in a tracked topic. Their values are:
//
//	id           1 to 128 bytes
//	sent         varint: unix milliseconds on the accepting node's wall clock
//	header       uvarint name length, name, u8 value type (0: text), value; one field per header
//	delay        varint: milliseconds, counted from the commit unless there is a delay start
//	delay start  varint: unix milliseconds on this node's wall clock; only in WALs and spill logs
//	hash         16 bytes; see HashID
//	dead letter  u8 reason, uvarint failures, name of the source topic
//	redriven     empty
//	dedup        varints: window in milliseconds, records, partition parameter; see Dedup
//	verdict      uvarint: how many offsets before this record its original is, or 0 if it is one
//	error        text; follows a dead letter field
//	attribute    uvarint name length, name, uvarint type length, type, value; one field for each
const (
	fieldID = iota + FieldOrigins + 1
	fieldSent
	fieldHeader
	fieldDelay
	fieldHash
	fieldDeadLetter
	fieldRedriven
	fieldDedup
	fieldVerdict
	fieldError
	fieldDelayStart
	fieldAttribute
	fieldTombstone // this and the next occur in any topic; see tombstone.go
	fieldCompacted
	fieldDeleted // see deletion.go
)

// headerText is the value type of a header. It is the only type so far.
const headerText = 0

// Attributes are the decoded fields of a message in a tracked topic.
type Attributes struct {
	ID         string
	SentMs     int64 // Unix milliseconds
	Headers    map[string]string
	Typed      []Attribute // sorted by name
	DelayMs    int64
	Hash       Hash        // zero unless the produce was idempotent
	Dedup      Dedup       // zero without a Hash
	DeadLetter *DeadLetter // nil unless the message is a dead letter
	Redriven   bool        // it is back from a dead-letter topic or a backup; children skip it
}

// Attribute is a named value with a type. Unlike a header, its name keeps its case and its value
// may be any bytes.
type Attribute struct {
	Name  string
	Type  string // such as "String", "Number" or "Binary", optionally followed by a dot and a label
	Value string
}

// Binary reports whether the type says that the value need not be text.
func (a Attribute) Binary() bool { return a.Type == "Binary" || strings.HasPrefix(a.Type, "Binary.") }

// AttributeBytes returns the total length of the names, types and values.
func AttributeBytes(attributes []Attribute) (size int) {
	for _, a := range attributes {
		size += len(a.Name) + len(a.Type) + len(a.Value)
	}
	return size
}

// SortedAttributes returns the attributes in the order of their names. It copies them only if they
// are not in that order.
func SortedAttributes(attributes []Attribute) []Attribute {
	byName := func(a, b Attribute) int { return strings.Compare(a.Name, b.Name) }
	if !slices.IsSortedFunc(attributes, byName) {
		attributes = slices.Clone(attributes)
		slices.SortFunc(attributes, byName)
	}
	return attributes
}

// DeadLetter says where a dead letter came from and why.
type DeadLetter struct {
	Topic    string
	Reason   Reason
	Failures int // nacks and expired leases in Topic
	// Error is what the consumer said about the last failure. It is empty if that was an expired
	// lease.
	Error string
}

// MaxError is the maximum size of [DeadLetter.Error] in bytes.
const MaxError = 256

// ErrorText returns a copy of s that is safe to store and show. Control characters become spaces,
// and invalid UTF-8 becomes U+FFFD. A text of more than MaxError bytes loses its middle, because a
// wrapped error has its cause at the end.
func ErrorText(s string) string {
	s = strings.Map(func(r rune) rune {
		if unicode.IsControl(r) {
			return ' '
		}
		return r
	}, s)
	if len(s) <= MaxError {
		return strings.Clone(s)
	}
	const ellipsis = "…"
	const half = (MaxError - len(ellipsis)) / 2
	return strings.ToValidUTF8(s[:half]+ellipsis+s[len(s)-half:], "") // drops split characters
}

// Reason is why a message was dead-lettered. The zero value means that it was not.
type Reason uint8

// Values of Reason. They are stored on disk.
const (
	MaxDeliveries Reason = iota + 1 // it failed max_deliveries times
	Rejected                        // a consumer rejected it
	Retention                       // a backoff outlasted the retention; read, but never written
)

// String returns the name that the HTTP API and metrics use.
func (r Reason) String() string {
	switch r {
	case MaxDeliveries:
		return "max_deliveries"
	case Rejected:
		return "rejected"
	case Retention:
		return "retention"
	}
	return "unknown"
}

// UUID formats 128 bits as a UUID.
func UUID(hi, lo uint64) string {
	var raw [16]byte
	binary.BigEndian.PutUint64(raw[:], hi)
	binary.BigEndian.PutUint64(raw[8:], lo)

	text := make([]byte, 0, 36)
	from := 0
	for _, to := range [...]int{4, 6, 8, 10, 16} { // the ends of the five groups
		if from > 0 {
			text = append(text, '-')
		}
		text = hex.AppendEncode(text, raw[from:to])
		from = to
	}
	return string(text)
}

// Append appends the encoding of a to dst, omitting zero values. Headers are sorted by name.
func (a *Attributes) Append(dst Fields) Fields {
	value := make([]byte, 0, 256) // scratch space: it stays empty, and each field appends to it
	if a.ID != "" {
		dst = AppendField(dst, fieldID, append(value, a.ID...))
	}
	if a.SentMs != 0 {
		dst = AppendField(dst, fieldSent, binary.AppendVarint(value, a.SentMs))
	}
	if a.DelayMs != 0 {
		dst = AppendField(dst, fieldDelay, binary.AppendVarint(value, a.DelayMs))
	}
	if a.Hash != (Hash{}) {
		dst = AppendField(dst, fieldHash, a.Hash[:])
	}
	dst = a.Dedup.append(dst)
	if d := a.DeadLetter; d != nil {
		head := binary.AppendUvarint(append(value, byte(d.Reason)), uint64(d.Failures))
		dst = AppendField(dst, fieldDeadLetter, append(head, d.Topic...))
		if d.Error != "" {
			dst = AppendField(dst, fieldError, append(value, d.Error...))
		}
	}
	if a.Redriven {
		dst = AppendField(dst, fieldRedriven, nil)
	}
	for _, typed := range a.Typed {
		field := append(binary.AppendUvarint(value, uint64(len(typed.Name))), typed.Name...)
		field = append(binary.AppendUvarint(field, uint64(len(typed.Type))), typed.Type...)
		dst = AppendField(dst, fieldAttribute, append(field, typed.Value...))
	}
	if len(a.Headers) == 0 {
		return dst
	}
	for _, name := range slices.Sorted(maps.Keys(a.Headers)) {
		header := binary.AppendUvarint(value, uint64(len(name)))
		header = append(header, name...)
		header = append(header, headerText)
		header = append(header, a.Headers[name]...)
		dst = AppendField(dst, fieldHeader, header)
	}
	return dst
}

// Attributes decodes f. The result does not alias f. Like a field of an unknown type, a malformed
// value is skipped, because it must not make the message undeliverable.
func (f Fields) Attributes() (a Attributes) {
	for len(f) > 0 {
		kind, value, rest, err := f.cut()
		if err != nil {
			break
		}
		a.set(kind, value)
		f = rest
	}
	return a
}

// set decodes one field into a. It ignores a field that is unknown or malformed.
func (a *Attributes) set(kind uint64, value []byte) {
	switch {
	case kind == fieldID:
		a.ID = string(value)
	case kind == fieldSent:
		a.SentMs, _ = binary.Varint(value)
	case kind == fieldDelay:
		a.DelayMs, _ = binary.Varint(value)
	case kind == fieldHash && len(value) == len(a.Hash):
		a.Hash = Hash(value)
	case kind == fieldDedup:
		a.Dedup = parseDedup(value)
	case kind == fieldRedriven:
		a.Redriven = true
	case kind == fieldDeadLetter && len(value) > 0:
		a.setDeadLetter(value)
	case kind == fieldError && a.DeadLetter != nil:
		a.DeadLetter.Error = ErrorText(string(value))
	case kind == fieldHeader:
		a.setHeader(value)
	case kind == fieldAttribute:
		a.addTyped(value)
	}
}

func (a *Attributes) setDeadLetter(value []byte) {
	failures, topic, err := cutUvarint(value[1:])
	if err != nil {
		return
	}
	a.DeadLetter = &DeadLetter{
		Topic:    string(topic),
		Reason:   Reason(value[0]),
		Failures: int(min(failures, math.MaxInt32)),
	}
}

func (a *Attributes) setHeader(value []byte) {
	nameSize, rest, err := cutUvarint(value)
	if err != nil || nameSize >= uint64(len(rest)) {
		return
	}
	if a.Headers == nil {
		a.Headers = make(map[string]string)
	}
	name := rest[:nameSize]
	text := rest[nameSize+1:] // after the value type
	a.Headers[string(name)] = string(text)
}

func (a *Attributes) addTyped(value []byte) {
	var texts [2]string // the name and the type
	for i := range texts {
		size, rest, err := cutUvarint(value)
		if err != nil || size > uint64(len(rest)) {
			return
		}
		texts[i], value = string(rest[:size]), rest[size:]
	}
	a.Typed = append(a.Typed, Attribute{Name: texts[0], Type: texts[1], Value: string(value)})
}

// SentMs returns [Attributes.SentMs]. Like the three methods below, it does not allocate.
func (f Fields) SentMs() int64 { return f.varint(fieldSent) }

// DelayMs returns [Attributes.DelayMs].
func (f Fields) DelayMs() int64 { return f.varint(fieldDelay) }

// Hash returns [Attributes.Hash], and whether there is one.
func (f Fields) Hash() (h Hash, ok bool) {
	if value, _ := f.Get(fieldHash); len(value) == len(h) {
		h = Hash(value)
	}
	return h, h != Hash{}
}

// StartDelay appends the time from which a delay counts, in Unix milliseconds, to dst.
func StartDelay(dst Fields, nowMs int64) Fields {
	return AppendField(dst, fieldDelayStart, binary.AppendVarint(make([]byte, 0, 16), nowMs))
}

// ResponseMs is how long a 202 may take to reach the producer without a delay ending early. Whoever
// shortens a delay by the time that a message has waited leaves this much of that time uncounted.
const ResponseMs = 500

// DelayStartMs returns the time that was passed to [StartDelay], and whether there is one.
func (f Fields) DelayStartMs() (ms int64, ok bool) {
	value, ok := f.Get(fieldDelayStart)
	ms, _ = binary.Varint(value)
	return ms, ok
}

// WithDelay returns a copy of f with no delay start, in which ms replaces the delay, if there is
// one. A negative ms counts as 0.
func (f Fields) WithDelay(ms int64) Fields {
	changed := make(Fields, 0, len(f))
	for len(f) > 0 {
		kind, value, rest, err := f.cut()
		if err != nil {
			break
		}
		if kind == fieldDelay {
			value = binary.AppendVarint(make([]byte, 0, 16), max(ms, 0))
		}
		if kind != fieldDelayStart {
			changed = AppendField(changed, kind, value)
		}
		f = rest
	}
	return changed
}

// Redriven returns [Attributes.Redriven].
func (f Fields) Redriven() bool {
	_, ok := f.Get(fieldRedriven)
	return ok
}

// varint returns the value of a field that holds a varint, or 0 if it is missing or malformed.
func (f Fields) varint(kind uint64) int64 {
	value, _ := f.Get(kind)
	n, _ := binary.Varint(value)
	return n
}

// OfMessage returns a stored record's fields without those of its frame, which come first.
func (f Fields) OfMessage() Fields {
	if len(f) > 0 && f[0] == FieldOrigins {
		_, _, f, _ = f.cut()
	}
	if len(f) > 0 && f[0] == fieldCompacted {
		_, _, f, _ = f.cut()
	}
	if len(f) == 0 {
		return nil
	}
	return f
}

// CheckMessage returns an error if f is malformed, or claims to hold a frame's origins.
func (f Fields) CheckMessage() error {
	if _, found := f.Get(FieldOrigins); found {
		return fmt.Errorf("origins in the fields of a message: %w", ErrFormat)
	}
	return f.check()
}
