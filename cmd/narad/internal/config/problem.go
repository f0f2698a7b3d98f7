package config

import (
	"fmt"
	"strings"
)

// Problem describes one invalid value of a configuration.
type Problem struct {
	Key     string // for example "http.addr", or the name of an environment variable without a key
	Value   string // as written by the operator; empty for a secret
	Origin  string // for example "the file narad.json, line 3" or "the flag --addr"
	Trouble string // the reason, and the allowed values
}

func (p Problem) String() string {
	switch {
	case p.Key == "":
		return fmt.Sprintf("%s: %s", p.Origin, p.Trouble)
	case p.Value == "":
		return fmt.Sprintf("%s (from %s): %s", p.Key, p.Origin, p.Trouble)
	}
	return fmt.Sprintf("%s is %s (from %s): %s", p.Key, p.Value, p.Origin, p.Trouble)
}

// Error lists all problems of a configuration.
type Error struct{ Problems []Problem }

func (e *Error) Error() string {
	lines := make([]string, len(e.Problems))
	for i, p := range e.Problems {
		lines[i] = p.String()
	}
	if len(lines) == 1 {
		return "the configuration is invalid: " + lines[0]
	}
	return fmt.Sprintf("the configuration is invalid, %d problems:\n  %s",
		len(lines), strings.Join(lines, "\n  "))
}
