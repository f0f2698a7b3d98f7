package metastore

import (
	"fmt"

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
	return c >= 'a' && c <= 'z' || c >= 'A' && c <= 'Z' || c >= '0' && c <= '9' || c == '.' || c == '_' || c == '-'
}

func validID(id base.Incarnation) bool {
	for i := range len(id) {
		if c := id[i]; (c < '0' || c > '9') && (c < 'a' || c > 'f') {
			return false
		}
	}
	return len(id) == 16
}
