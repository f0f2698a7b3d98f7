package config

import (
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"
)

// kind is the JSON type of a value.
type kind int

const (
	textKind    kind = iota // a string
	numberKind              // an integer
	booleanKind             // true or false
	listKind                // an array, or a string with commas
)

// setting describes one key: its names, its allowed values and its field in Config.
type setting struct {
	key     string // empty: only in the environment
	env     string // empty: not in the environment
	kind    kind
	initial string // default, as text
	allowed string // the allowed values, in words: "it must be …"
	doc     string
	set     func(c *Config, text string) bool // returns false if the value is not allowed
	get     func(c *Config) string
}

// means sets the documentation of the key.
func (s setting) means(doc string) setting {
	s.doc = doc
	return s
}

type integer interface{ ~int | ~int64 }

// number is a setting with an integer from least to most. If zero is not empty, it is the meaning
// of the value 0, which is then allowed too.
func number[T integer](key, env string, field func(*Config) *T, initial, least, most T, zero string) setting {
	allowed := fmt.Sprintf("a whole number from %d to %d", least, most)
	if zero != "" {
		allowed = fmt.Sprintf("0 (%s), or a whole number from %d to %d", zero, least, most)
	}
	return setting{
		key: key, env: env, kind: numberKind, initial: fmt.Sprint(initial), allowed: allowed,
		set: func(c *Config, text string) bool {
			n, err := strconv.ParseInt(text, 10, 64)
			if err != nil || (n != 0 || zero == "") && (n < int64(least) || n > int64(most)) {
				return false
			}
			*field(c) = T(n)
			return true
		},
		get: func(c *Config) string { return fmt.Sprint(*field(c)) },
	}
}

// duration is a setting with a text like "10s". It treats zero like number does.
func duration(
	key, env string, field func(*Config) *time.Duration, initial, least, most time.Duration,
	zero string,
) setting {
	allowed := fmt.Sprintf("a duration like %q, from %s to %s", short(initial), short(least), short(most))
	if zero != "" {
		allowed = fmt.Sprintf("\"0s\" (%s), or %s", zero, allowed)
	}
	return setting{
		key: key, env: env, kind: textKind, initial: short(initial), allowed: allowed,
		set: func(c *Config, text string) bool {
			d, err := time.ParseDuration(text)
			if err != nil || (d != 0 || zero == "") && (d < least || d > most) {
				return false
			}
			*field(c) = d
			return true
		},
		get: func(c *Config) string { return short(*field(c)) },
	}
}

// short formats a duration without trailing zeros: "1h", not "1h0m0s".
func short(d time.Duration) string {
	s := d.String()
	if strings.HasSuffix(s, "m0s") {
		s = strings.TrimSuffix(s, "0s")
	}
	if strings.HasSuffix(s, "h0m") {
		s = strings.TrimSuffix(s, "0m")
	}
	return s
}

// millis is a setting with a duration, written as a number of milliseconds.
func millis(
	key, env string, field func(*Config) *time.Duration, initial, least, most int64, zero string,
) setting {
	s := number(key, env, func(*Config) *int64 { return new(int64) }, initial, least, most, zero)
	check := s.set
	s.set = func(c *Config, text string) bool {
		if !check(c, text) {
			return false
		}
		n, _ := strconv.ParseInt(text, 10, 64)
		*field(c) = time.Duration(n) * time.Millisecond
		return true
	}
	s.get = func(c *Config) string { return fmt.Sprint(field(c).Milliseconds()) }
	return s
}

// boolean is a setting that is true or false.
func boolean(key, env string, field func(*Config) *bool, initial bool) setting {
	return setting{
		key: key, env: env, kind: booleanKind, initial: strconv.FormatBool(initial), allowed: "true or false",
		set: func(c *Config, text string) bool {
			switch strings.ToLower(text) {
			case "true", "1":
				*field(c) = true
			case "false", "0":
				*field(c) = false
			default:
				return false
			}
			return true
		},
		get: func(c *Config) string { return strconv.FormatBool(*field(c)) },
	}
}

// text is a setting with a text for which valid returns true. If valid is nil, every text is
// allowed.
func text(
	key, env string, field func(*Config) *string, initial, allowed string, valid func(string) bool,
) setting {
	return setting{
		key: key, env: env, kind: textKind, initial: initial, allowed: allowed,
		set: func(c *Config, value string) bool {
			if valid != nil && !valid(value) {
				return false
			}
			*field(c) = value
			return true
		},
		get: func(c *Config) string { return *field(c) },
	}
}

// choice is a setting with one of the given words. The first word is the default.
func choice(key, env string, field func(*Config) *string, words ...string) setting {
	return text(key, env, field, words[0], "one of "+strings.Join(words, ", "), func(value string) bool {
		return slices.Contains(words, value)
	})
}

// list is a setting with several texts, for each of which valid returns true.
func list(
	key, env string, field func(*Config) *[]string, initial, allowed string, valid func(string) bool,
) setting {
	return setting{
		key: key, env: env, kind: listKind, initial: initial, allowed: allowed,
		set: func(c *Config, value string) bool {
			*field(c) = nil
			if value == "" {
				return true
			}
			items := strings.Split(value, ",")
			for i := range items {
				if items[i] = strings.TrimSpace(items[i]); !valid(items[i]) {
					return false
				}
			}
			*field(c) = items
			return true
		},
		get: func(c *Config) string { return strings.Join(*field(c), ",") },
	}
}

// secret is a setting that exists only in the environment and is never shown.
func secret(env string, field func(*Config) *Secret, allowed string, valid func(string) bool) setting {
	return setting{
		env: env, allowed: allowed,
		set: func(c *Config, value string) bool {
			if value != "" && !valid(value) {
				return false
			}
			*field(c) = Secret(value)
			return true
		},
		get: func(c *Config) string { return field(c).String() },
	}
}

const allowedAddr = `host:port like "127.0.0.1:7942", an empty host means every address of the machine`

// isAddr reports whether a server can listen on s.
func isAddr(s string) bool {
	host, port, err := net.SplitHostPort(s)
	if err != nil || strings.ContainsAny(host, " /@") {
		return false
	}
	return isPort(port, 0)
}

func isAddrOrEmpty(s string) bool { return s == "" || isAddr(s) }

func isPort(s string, least uint64) bool {
	n, err := strconv.ParseUint(s, 10, 16)
	return err == nil && n >= least
}

// isPeer reports whether s has the form id@host:port.
func isPeer(s string) bool {
	id, addr, ok := strings.Cut(s, "@")
	return ok && isNodeID(id) && isDialable(addr)
}

// isNodeID reports whether s is a valid name of a node.
func isNodeID(s string) bool {
	if s == "" || len(s) > 255 {
		return false
	}
	return !strings.ContainsFunc(s, func(r rune) bool {
		return !(r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z' || r >= '0' && r <= '9' ||
			strings.ContainsRune("._-", r))
	})
}
