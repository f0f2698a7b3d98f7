package sqs

import (
	"crypto/md5"
	"encoding/binary"
	"encoding/hex"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"narad/engine"
	"narad/engine/private"
	"narad/server/broker"
)

// Limits of a message.
const (
	maxMessageBytes = 1 << 20 // of the body and the attributes, and of a whole batch
	maxAttributes   = 10
	maxNameBytes    = 256 // of an attribute's name or type
	maxTokenBytes   = 128 // of a group ID, and the like
	maxTraceBytes   = 4 << 10
	maxDelay        = 900    // seconds
	maxVisibility   = 43_200 // seconds
	maxWait         = 20     // seconds
)

// System attributes are stored as attributes whose names SQS forbids to its users.
const (
	senderAttribute = broker.SenderAttribute
	traceAttribute  = "AWS.TraceHeader"
	groupAttribute  = private.GroupAttribute
	dedupAttribute  = "AWS.MessageDeduplicationId"
)

// isTextRune reports whether a message may contain r. These are the characters of XML.
func isTextRune(r rune) bool {
	if r < ' ' {
		return r == '\t' || r == '\n' || r == '\r'
	}
	return r != 0xfffe && r != 0xffff // UTF-8 has no surrogates
}

// isText reports whether b is UTF-8 that a message may contain.
func isText(b []byte) bool {
	for i := 0; i < len(b); {
		if ' ' <= b[i] && b[i] < utf8.RuneSelf {
			i++
			continue
		}
		r, size := utf8.DecodeRune(b[i:])
		malformed := r == utf8.RuneError && size == 1
		if malformed || !isTextRune(r) {
			return false
		}
		i += size
	}
	return true
}

// isAttributeName reports whether a user may give an attribute this name.
func isAttributeName(name string) bool {
	first, _, dotted := strings.Cut(name, ".")
	reserved := dotted && (strings.EqualFold(first, "AWS") || strings.EqualFold(first, "Amazon"))
	if reserved || len(name) > maxNameBytes {
		return false
	}
	for part := range strings.SplitSeq(name, ".") {
		if part == "" || strings.ContainsFunc(part, notInAttributeName) {
			return false
		}
	}
	return true
}

// notInAttributeName allows the letters and digits of any script. Many scripts need marks to form
// their letters.
func notInAttributeName(r rune) bool {
	return r != '-' && r != '_' && !unicode.In(r, unicode.Letter, unicode.Mark, unicode.Digit)
}

var decimal = regexp.MustCompile(`^[+-]?(\d+\.?\d*|\.\d+)(?:[eE][+-]?\d+)?$`)

// isNumber reports whether s may be the value of a Number attribute.
func isNumber(s string) bool {
	match := decimal.FindStringSubmatch(s)
	if match == nil {
		return false
	}
	significant := strings.Trim(strings.Replace(match[1], ".", "", 1), "0")
	f, _ := strconv.ParseFloat(s, 64) // infinite if it is too large
	f = math.Abs(f)
	return significant == "" || (len(significant) <= 38 && 1e-128 <= f && f <= 1e126)
}

// checkAttribute returns an error unless SQS accepts a as a message attribute.
func checkAttribute(a engine.Attribute) error {
	base, _, _ := strings.Cut(a.Type, ".")
	knownType := base == "String" || base == "Number" || base == "Binary"
	var problem string
	switch {
	case !isAttributeName(a.Name):
		problem = "must have a name of 1 to 256 bytes: letters, digits, hyphens, underscores or " +
			"single inner periods, without the prefix AWS. or Amazon."
	case !knownType:
		problem = "must have the type String, Number or Binary, with an optional .suffix."
	case len(a.Type) > maxNameBytes || !isText([]byte(a.Type)) || strings.ContainsAny(a.Type, "\r\n\x7f"):
		problem = "must have a type of at most 256 bytes, without control characters."
	case a.Value == "":
		problem = "must contain a non-empty value of type '" + base + "'."
	case base == "Number" && !isNumber(a.Value):
		problem = "must contain a number of at most 38 digits: 0, or from 1e-128 to 1e126 in size."
	case base == "String" && !isText([]byte(a.Value)):
		problem = "contains an invalid character."
	default:
		return nil
	}
	return invalidParameter.errorf("Message (user) attribute '%.256s' %s", a.Name, problem)
}

func byName(a, b engine.Attribute) int { return strings.Compare(a.Name, b.Name) }

// size returns the bytes of a message that count towards the limits.
func (e *entry) size() int {
	size := len(e.body)
	for _, a := range e.attributes {
		size += len(a.Name) + len(a.Type) + len(a.Value)
	}
	return size
}

// checkMessage returns an error unless a queue whose messages have at most limit bytes accepts e.
// It sorts the attributes.
func (e *entry) checkMessage(limit int) error {
	switch {
	case len(e.body) == 0:
		return missing("MessageBody")
	case e.size() > limit:
		return invalidParameter.errorf("One or more parameters are invalid. "+
			"Reason: Message must be shorter than %d bytes.", limit)
	case !isText(e.body):
		return invalidContents.errorf("Invalid characters found. Valid unicode characters are " +
			"#x9 | #xA | #xD | #x20 to #xD7FF | #xE000 to #xFFFD | #x10000 to #x10FFFF")
	case len(e.attributes) > maxAttributes:
		return invalidParameter.errorf("Number of message attributes [%d] exceeds the allowed maximum [%d].",
			len(e.attributes), maxAttributes)
	}
	if err := e.delay.check("DelaySeconds", 0, maxDelay); err != nil {
		return err
	}

	slices.SortFunc(e.attributes, byName)
	for i, a := range e.attributes {
		if err := checkAttribute(a); err != nil {
			return err
		}
		if i > 0 && a.Name == e.attributes[i-1].Name {
			return invalidParameter.errorf("Message (user) attribute name '%s' is repeated.", a.Name)
		}
	}
	for i, a := range e.system {
		if i > 0 || a.Name != "AWSTraceHeader" || a.Type != "String" || !isTraceHeader(a.Value) {
			return invalidParameter.errorf("The only message system attribute is AWSTraceHeader, "+
				"a String of 1 to %d bytes.", maxTraceBytes)
		}
	}
	return nil
}

func isTraceHeader(s string) bool { return s != "" && len(s) <= maxTraceBytes && isText([]byte(s)) }

// checksum returns the MD5 of b, as clients verify it.
func checksum(b []byte) string {
	sum := md5.Sum(b)
	var digits [2 * md5.Size]byte
	hex.Encode(digits[:], sum[:])
	return string(digits[:])
}

// writeChecksum writes the MD5 of attributes that are sorted by name, if there are any.
func writeChecksum(w writer, member string, attributes []engine.Attribute) {
	if len(attributes) == 0 {
		return
	}
	sized := func(b []byte, s string) []byte {
		return append(binary.BigEndian.AppendUint32(b, uint32(len(s))), s...)
	}
	b := make([]byte, 0, 512)
	for _, a := range attributes {
		transport := byte(1)
		if a.Binary() {
			transport = 2
		}
		b = sized(sized(b, a.Name), a.Type)
		b = sized(append(b, transport), a.Value)
	}
	w.text(member, checksum(b))
}
