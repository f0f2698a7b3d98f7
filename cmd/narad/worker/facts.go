package worker

import (
	"cmp"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"unicode/utf16"
	"unicode/utf8"

	"narad/client"
)

// maxAttribute is the size in bytes of the largest SQS attribute that has a field of its own. They
// may be as large as a payload, which neither an environment nor a web server would take.
const maxAttribute = 1024

// field is a request header or an environment variable, without the prefix of its name.
type field struct{ name, value string }

// carrier takes fields to a handler.
//
// A producer chooses names and sizes that no carrier takes in full. Whatever may not arrive in a
// field of its own therefore goes into the field Extra, as JSON. If there is no room even for that,
// the field Omitted counts what is missing. There is always room for a message's headers.
type carrier interface {
	// keeps reports whether a value arrives unchanged. Any other is sent in base64.
	keeps(value string) bool
	// allows reports whether f can be sent at all.
	allows(f field) bool
	// delivers reports whether every handler gets a field with this name.
	delivers(name string) bool
	// fold returns the same text for all names that a handler may be unable to tell apart.
	fold(name string) string
	// split returns the fields that carry a long text.
	split(f field) []field
	// hasRoom reports whether the fields can be sent together.
	hasRoom(fields []field) bool
	// ampleBytes is a total size of fields that troubles no handler.
	ampleBytes() int
}

// The kinds of fact, which are also the keys of Extra.
const (
	kindKey       = "key"
	kindHeader    = "headers"
	kindAttribute = "attributes"
)

// fact is a message's key, or one of its headers or attributes.
type fact struct {
	kind, name, value string
	own               field // the field of its own
	hasOwn, isExtra   bool  // how it is sent; neither if it is omitted
}

func (f *fact) isLargeAttribute() bool { return f.kind == kindAttribute && len(f.value) > maxAttribute }

// fieldsOf returns the fields that describe m.
func fieldsOf(m *client.Message, c carrier) []field {
	fixed := []field{
		{"Topic", m.Topic},
		{"Partition", strconv.Itoa(m.Partition)},
		{"Offset", strconv.FormatInt(m.Offset, 10)},
		encode(field{"Id", m.ID}, c),
		{"Delivery-Count", strconv.Itoa(m.DeliveryCount)},
	}
	facts := factsOf(m, c)
	for {
		fields := slices.Concat(fixed, render(facts, c))
		f := largest(facts, func(f *fact) bool { return f.isLargeAttribute() && f.isExtra })
		if f == nil || sizeOf(fields) <= c.ampleBytes() {
			// A header in Extra is never omitted.
			f = largest(facts, func(f *fact) bool { return f.hasOwn || f.isExtra && f.kind != kindHeader })
			if f == nil || c.hasRoom(fields) {
				return fields
			}
		}
		f.hasOwn, f.isExtra = false, f.kind == kindHeader
	}
}

// factsOf returns the facts of m, and decides how each is sent if there is room.
func factsOf(m *client.Message, c carrier) (facts []*fact) {
	add := func(kind, prefix, name, value string) {
		f := &fact{kind: kind, name: name, value: value}
		if !f.isLargeAttribute() {
			f.own = encode(field{prefix + name, value}, c)
		}
		facts = append(facts, f)
	}
	add(kindKey, "Key", "", string(m.Key))
	for _, name := range slices.Sorted(maps.Keys(m.Headers)) {
		add(kindHeader, "Header-", name, m.Headers[name])
	}
	for _, a := range m.Attributes {
		add(kindAttribute, "Attribute-", a.Name, string(a.Value))
	}

	// Of the facts that would share a field, the first has it. A dash sorts before a dot and an
	// underscore, so that is the header whose name is spelled as in HTTP.
	owners := map[string]*fact{}
	for _, f := range facts {
		name := c.fold(f.own.name)
		f.hasOwn = !f.isLargeAttribute() && c.allows(f.own) && owners[name] == nil
		looksEncoded := strings.HasSuffix(c.fold(f.name), c.fold(encodedSuffix))
		f.isExtra = !f.hasOwn && len(f.value) <= maxFactBytes ||
			f.hasOwn && (!c.delivers(f.own.name) || looksEncoded)
		if f.hasOwn {
			owners[name] = f
		} else if owner := owners[name]; owner != nil {
			owner.isExtra = true // so that the handler can tell which is which
		}
	}
	return facts
}

// maxFactBytes saves encoding an attribute for which no carrier has room.
const maxFactBytes = 64 << 10

// encodedSuffix ends the name of a field whose value is in base64.
const encodedSuffix = "-Base64"

// encode returns f, in base64 if c would change its value.
func encode(f field, c carrier) field {
	if utf8.ValidString(f.value) && c.keeps(f.value) {
		return f
	}
	return field{f.name + encodedSuffix, base64.StdEncoding.EncodeToString([]byte(f.value))}
}

// largest returns the largest of the facts that match, or nil.
func largest(facts []*fact, matches func(*fact) bool) *fact {
	facts = slices.DeleteFunc(slices.Clone(facts), func(f *fact) bool { return !matches(f) })
	if len(facts) == 0 {
		return nil
	}
	return slices.MaxFunc(facts, func(a, b *fact) int {
		return cmp.Compare(len(a.name)+len(a.value), len(b.name)+len(b.value))
	})
}

func sizeOf(fields []field) (bytes int) {
	for _, f := range fields {
		bytes += len(f.name) + len(f.value)
	}
	return bytes
}

// render returns the fields for the facts, as they are to be sent.
func render(facts []*fact, c carrier) (fields []field) {
	var extra []*fact
	omitted := 0
	for _, f := range facts {
		if f.hasOwn {
			fields = append(fields, f.own)
		}
		if f.isExtra {
			extra = append(extra, f)
		}
		if !f.hasOwn && !f.isExtra {
			omitted++
		}
	}
	if len(extra) > 0 {
		fields = append(fields, c.split(field{"Extra", marshalExtra(extra)})...)
	}
	if omitted > 0 {
		fields = append(fields, field{"Omitted", strconv.Itoa(omitted)})
	}
	return fields
}

// marshalExtra returns the facts as a JSON object in printable ASCII. A value that would need
// escapes is in base64, which bounds its growth.
func marshalExtra(facts []*fact) string {
	object := map[string]any{}
	for _, f := range facts {
		key, value := f.kind, f.value
		if strings.ContainsFunc(value, isUnprintable) || strings.ContainsAny(value, `"\`) {
			key, value = key+"_base64", base64.StdEncoding.EncodeToString([]byte(value))
		}
		if f.kind == kindKey {
			object[key] = value
			continue
		}
		if object[key] == nil {
			object[key] = map[string]string{}
		}
		object[key].(map[string]string)[f.name] = value
	}

	var text, ascii strings.Builder
	encoder := json.NewEncoder(&text)
	encoder.SetEscapeHTML(false)
	_ = encoder.Encode(object) // strings always marshal
	for _, unit := range utf16.Encode([]rune(strings.TrimSpace(text.String()))) {
		if isUnprintable(rune(unit)) {
			fmt.Fprintf(&ascii, `\u%04x`, unit)
		} else {
			ascii.WriteByte(byte(unit))
		}
	}
	return ascii.String()
}

func isUnprintable(r rune) bool { return r < ' ' || r > '~' }

// isPlain reports whether a name has only ASCII letters, digits and the given punctuation.
func isPlain(name, punctuation string) bool {
	return !strings.ContainsFunc(name, func(r rune) bool {
		isAlphanumeric := 'a' <= r && r <= 'z' || 'A' <= r && r <= 'Z' || '0' <= r && r <= '9'
		return !isAlphanumeric && !strings.ContainsRune(punctuation, r)
	})
}
