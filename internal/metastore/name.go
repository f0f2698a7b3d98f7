package metastore

import (
	"fmt"
	"strings"

	"narad/internal/base"
)

// MaxNameLength is the longest topic name in bytes. File names that include it must fit in 255
// bytes.
const MaxNameLength = 200

// ValidateName returns an error wrapping ErrInvalid unless name has 1 to 200 characters from A-Z
// a-z 0-9 . _ - and is neither "." nor "..". A valid name is thus a safe path element.
func ValidateName(name string) error {
	if name == "" || name == "." || name == ".." {
		return fmt.Errorf("%w topic: name %q", ErrInvalid, name)
	}
	if len(name) > MaxNameLength {
		return fmt.Errorf("%w topic: name is %d characters long, the limit is %d", ErrInvalid, len(name), MaxNameLength)
	}
	if !allNameBytes(name) {
		return fmt.Errorf("%w topic: name %q has a character outside A-Z a-z 0-9 . _ -", ErrInvalid, name)
	}
	return nil
}

func allNameBytes(s string) bool {
	for i := range len(s) {
		if !nameByte(s[i]) {
			return false
		}
	}
	return true
}

func nameByte(c byte) bool {
	switch {
	case 'a' <= c && c <= 'z', 'A' <= c && c <= 'Z', '0' <= c && c <= '9':
		return true
	}
	return c == '.' || c == '_' || c == '-'
}

// validID reports whether id consists of 16 lower-case hexadecimal digits.
func validID(id base.Incarnation) bool {
	return len(id) == 16 && strings.Trim(string(id), "0123456789abcdef") == ""
}
