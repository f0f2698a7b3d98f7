package schema

import (
	"bytes"
	"encoding/json"
	"unicode/utf8"

	"github.com/go-json-experiment/json/jsontext"
)

// Limits on JSON input.
const (
	MaxDocumentBytes = 256 << 10 // document size
	maxDocumentDepth = 64        // nesting depth of a document
	maxPayloadDepth  = 256       // nesting depth of a message
	maxExponent      = 1000      // absolute value of a number's exponent
	maxDigits        = 32 << 10  // digits in a number; exact arithmetic is quadratic
)

// decode decodes exactly one JSON text in UTF-8. Numbers become json.Number, unrounded, and the
// last duplicate key wins. name is "document" or "message", for error messages.
func decode(text []byte, maxDepth int, name string) (any, *Error) {
	if !utf8.Valid(text) {
		return nil, reject(ReasonMalformed, "the %s is not UTF-8", name)
	}
	if err := scan(text, maxDepth, name); err != nil {
		return nil, err
	}

	d := json.NewDecoder(bytes.NewReader(text))
	d.UseNumber()
	var v any
	if err := d.Decode(&v); err != nil {
		return nil, reject(ReasonMalformed, "the %s is not JSON: %v", name, err)
	}
	if len(bytes.TrimLeft(text[d.InputOffset():], " \t\r\n")) > 0 {
		return nil, reject(ReasonMalformed, "the %s has unexpected data after its JSON value", name)
	}
	return v, nil
}

// DecodingBytes estimates the memory that decoding a JSON text takes. It also counts the
// punctuation in strings, which can only overestimate the number of values.
func DecodingBytes(text []byte) int64 {
	const copies = 8 // the decoder's buffer doubles, and invalid UTF-8 triples in a string
	count := func(mark byte) int64 { return int64(bytes.Count(text, []byte{mark})) }
	return copies*int64(len(text)) + objectBytes*count('{') + valueBytes*(count(',')+count('['))
}

// CompilingBytes estimates the memory that compiling a document takes.
func CompilingBytes(document []byte) int64 {
	const perByte = 1000 // three bytes can be a subschema
	size := perByte * int64(min(len(document), MaxDocumentBytes))
	// A short pattern can repeat a large class until the budget is used up. An escape could hide
	// the keyword.
	if bytes.Contains(document, []byte(`"pattern`)) || bytes.Contains(document, []byte(`\u00`)) {
		size += documentMemory
	}
	return size
}

// Normalize returns a JSON text without spacing and with its keys sorted, or nil if it is invalid.
// It builds no tree, so comparing two texts this way takes little memory.
func Normalize(text []byte) []byte {
	v := jsontext.Value(text).Clone()
	err := v.Format(jsontext.ReorderRawObjects(true),
		jsontext.AllowDuplicateNames(true), jsontext.AllowInvalidUTF8(true))
	if err != nil {
		return nil
	}
	return v
}

// scan enforces the nesting and number limits before the decoder allocates anything. It leaves
// checking the grammar to the decoder.
func scan(text []byte, maxDepth int, name string) *Error {
	depth := 0
	for i := 0; i < len(text); i++ {
		switch c := text[i]; {
		case c == '"':
			i = skipString(text, i)
		case c == '[' || c == '{':
			depth++
			if depth > maxDepth {
				return reject(ReasonDepth, "the %s is nested more than %d levels deep", name, maxDepth)
			}
		case c == ']' || c == '}':
			depth--
		case c == '-' || isDigit(c):
			end := i + 1
			for end < len(text) && isNumberByte(text[end]) {
				end++
			}
			if err := checkNumber(text[i:end], name); err != nil {
				return err
			}
			i = end - 1
		}
	}
	return nil
}

// skipString returns the index of the closing quote of the string that starts at i, or an index
// past the end if there is none.
func skipString(text []byte, i int) int {
	for i++; i < len(text) && text[i] != '"'; i++ {
		if text[i] == '\\' {
			i++
		}
	}
	return i
}

func isDigit(c byte) bool { return '0' <= c && c <= '9' }

func isNumberByte(c byte) bool {
	return isDigit(c) || c == '.' || c == 'e' || c == 'E' || c == '+' || c == '-'
}

// checkNumber bounds a number's magnitude, because the exact value of a short literal such as
// 1e1000000000 would need a lot of memory.
func checkNumber(number []byte, name string) *Error {
	mantissa, exponent := number, []byte(nil)
	if at := bytes.IndexAny(number, "eE"); at >= 0 {
		mantissa, exponent = number[:at], number[at+1:]
	}
	if len(mantissa) > maxDigits {
		return reject(ReasonMalformed, "the %s has a number with more than %d digits", name, maxDigits)
	}
	if !exponentInRange(exponent) {
		return reject(ReasonMalformed, "the %s has a number with an exponent beyond ±%d",
			name, maxExponent)
	}
	return nil
}

// exponentInRange reports whether the text after a number's "e" is within ±maxExponent.
func exponentInRange(exponent []byte) bool {
	exponent = bytes.TrimLeft(exponent, "+-")
	n := 0
	for _, c := range exponent {
		if !isDigit(c) {
			return false
		}
		n = n*10 + int(c-'0')
		if n > maxExponent { // checked at each digit, so n cannot overflow
			return false
		}
	}
	return true
}
