package schema

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"unicode/utf8"
)

// Limits of JSON texts.
const (
	DocumentBytesMax   = 256 << 10 // size of a document
	documentNestingMax = 64        // levels of arrays and objects in a document
	payloadNestingMax  = 256       // levels of arrays and objects in a message
	exponentMax        = 1000      // positive or negative exponent of a number
	digitsMax          = 32 << 10  // digits of a number; exact arithmetic takes quadratic time
)

// decode decodes exactly one JSON text in UTF-8. Numbers become json.Number and are not rounded. If
// a key occurs twice, the last value counts. name is "document" or "message", for error texts.
func decode(text []byte, nestingMax int, name string) (any, *Error) {
	if !utf8.Valid(text) {
		return nil, refuse(ReasonMalformed, "the %s is not UTF-8", name)
	}
	if err := scan(text, nestingMax, name); err != nil {
		return nil, err
	}
	d := json.NewDecoder(bytes.NewReader(text))
	d.UseNumber()
	var v any
	if err := d.Decode(&v); err != nil {
		return nil, refuse(ReasonMalformed, "the %s is not JSON: %v", name, err)
	}
	if _, err := d.Token(); !errors.Is(err, io.EOF) {
		return nil, refuse(ReasonMalformed, "the %s continues after its JSON value", name)
	}
	return v, nil
}

// scan checks the limits of nesting and of numbers before the decoder allocates memory for them. It
// does not check the whole grammar; the decoder does that later.
func scan(text []byte, nestingMax int, name string) *Error {
	depth := 0
	for i := 0; i < len(text); i++ {
		switch c := text[i]; {
		case c == '"':
			i = skipString(text, i)
		case c == '[' || c == '{':
			if depth++; depth > nestingMax {
				return refuse(ReasonDepth, "the %s is nested more than %d levels deep", name, nestingMax)
			}
		case c == ']' || c == '}':
			depth--
		case c == '-' || '0' <= c && c <= '9':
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

// skipString returns the index of the closing quote of the string that starts at i. If there is
// none, it returns an index after the text.
func skipString(text []byte, i int) int {
	for i++; i < len(text) && text[i] != '"'; i++ {
		if text[i] == '\\' {
			i++
		}
	}
	return i
}

func isNumberByte(c byte) bool {
	return '0' <= c && c <= '9' || c == '.' || c == 'e' || c == 'E' || c == '+' || c == '-'
}

// checkNumber limits the exact value of a number: a short text such as 1e1000000000 would need a
// lot of memory.
func checkNumber(number []byte, name string) *Error {
	mantissa, exponent := number, []byte(nil)
	if at := bytes.IndexAny(number, "eE"); at >= 0 {
		mantissa, exponent = number[:at], number[at+1:]
	}
	if len(mantissa) > digitsMax {
		return refuse(ReasonMalformed, "the %s has a number with more than %d digits", name, digitsMax)
	}
	exponent = bytes.TrimLeft(exponent, "+-")
	exponent = bytes.TrimLeft(exponent, "0")
	n := 0
	for i, c := range exponent {
		if i == 5 || c < '0' || c > '9' {
			n = exponentMax + 1
			break
		}
		n = n*10 + int(c-'0')
	}
	if n > exponentMax {
		return refuse(ReasonMalformed, "the %s has a number with an exponent beyond ±%d",
			name, exponentMax)
	}
	return nil
}
