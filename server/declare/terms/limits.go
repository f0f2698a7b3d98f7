package terms

import (
	"errors"
	"fmt"
	"strconv"
	"strings"

	"narad/internal/metastore"
)

// None is the value that removes a limit.
const None = "none"

// The API removes a limit that is set to 0, but someone who writes 0 may mean the opposite.
var errZero = errors.New(`cannot be 0: "none" removes the limit, and "narad topic pause" stops deliveries`)

// ParseConcurrency reads a number of leases, or [None] as 0. Like those of the other parsers here,
// its error continues a sentence that begins with the name of the setting.
func ParseConcurrency(text string) (int, error) {
	switch n, err := strconv.Atoi(text); {
	case text == None:
		return 0, nil
	case err == nil && n == 0:
		return 0, errZero
	case err == nil && n > 0 && n <= metastore.MaxConcurrency:
		return n, nil
	}
	return 0, fmt.Errorf("must be 1 to %d, such as 10, or none", metastore.MaxConcurrency)
}

// Concurrency is the inverse of [ParseConcurrency].
func Concurrency(n int) string {
	if n == 0 {
		return None
	}
	return strconv.Itoa(n)
}

// ParseRate reads a rate such as "10/s", or [None].
func ParseRate(text string) (metastore.Rate, error) {
	if count, _, _ := strings.Cut(text, "/"); count == "0" {
		return metastore.Rate{}, errZero
	}
	if text == "" { // an unset variable must not remove a limit
		text = "?"
	}
	return metastore.ParseRate(text)
}
