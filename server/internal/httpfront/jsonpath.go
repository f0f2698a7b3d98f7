package httpfront

import "bytes"

// MaxJSONPath bounds the total size of the names that lead to a value, in JSON that is safe to give
// to jsontext. Its errors spell out that path, which takes up to 36 times the size.
const MaxJSONPath = 32 << 10

// HasLongJSONPath reports whether b, which need not be valid, may exceed [MaxJSONPath].
func HasLongJSONPath(b []byte) bool {
	if len(b) <= MaxJSONPath {
		return false
	}
	var outer []int    // the size of the path to each open object
	path, last := 0, 0 // last is the size of the latest string
	for i := 0; i < len(b); i++ {
		switch b[i] {
		case '"':
			last = quotedLength(b[i:])
			// An error right behind a name includes it. A string in an array is taken for a name.
			if path+last > MaxJSONPath && len(outer) > 0 && !endsInColon(b[:i]) {
				return true
			}
			i += last - 1
		case ':':
			if len(outer) > 0 {
				path = outer[len(outer)-1] + last
			}
		case '{':
			if outer = append(outer, path); len(outer) > MaxJSONPath {
				return true
			}
		case '}':
			if n := len(outer) - 1; n >= 0 {
				path, outer = outer[n], outer[:n]
			}
		}
	}
	return false
}

// quotedLength returns the length of the string that b starts with, or len(b) if it has no end.
func quotedLength(b []byte) int {
	for end := 1; ; {
		n := bytes.IndexByte(b[end:], '"')
		if n < 0 {
			return len(b)
		}
		backslashes := n - len(bytes.TrimRight(b[end:end+n], `\`))
		end += n + 1
		if backslashes%2 == 0 {
			return end
		}
	}
}

func endsInColon(b []byte) bool {
	return bytes.HasSuffix(bytes.TrimRight(b, " \t\r\n"), []byte(":"))
}
