package config

import (
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"narad/server/declare/terms"
)

// kind is the JSON type of a value.
type kind int

const (
	textKind    kind = iota // a string
	numberKind              // an integer
	booleanKind             // true or false
	listKind                // an array or a comma-separated string
)

// setting describes one key: its names, its allowed values and its field in Config.
type setting struct {
	key     string // empty if it can only be set in the environment
	env     string // empty if it has no environment variable
	kind    kind
	initial string // default, as text
	allowed string // completes the sentence "it must be …"
	doc     string
	set     func(c *Config, text string) bool // returns false if the value is not allowed
	get     func(c *Config) string
	// spelled reads a number that is not plain digits, such as "7d". It is nil for other kinds.
	spelled func(text string) (int64, bool)
}

// means sets the key's documentation.
func (s setting) means(doc string) setting {
	s.doc = doc
	return s
}

type integer interface{ ~int | ~int64 }

// number is an integer setting in [lo, hi]. If zero is not empty, 0 is also allowed and zero
// describes its meaning.
func number[T integer](
	key, env string, field func(*Config) *T, initial, lo, hi T, zero string,
) setting {
	allowed := fmt.Sprintf("an integer from %d to %d", lo, hi)
	if zero != "" {
		allowed = fmt.Sprintf("0 (%s), or an integer from %d to %d", zero, lo, hi)
	}
	spelled := func(text string) (int64, bool) { return parseSpelled(key, zero, text) }
	return setting{
		key: key, env: env, kind: numberKind, initial: fmt.Sprint(initial), allowed: allowed,
		spelled: spelled,
		set: func(c *Config, text string) bool {
			n, err := strconv.ParseInt(text, 10, 64)
			ok := err == nil
			if !ok {
				n, ok = spelled(text)
			}
			if !ok || !inRange(n, int64(lo), int64(hi), zero) {
				return false
			}
			*field(c) = T(n)
			return true
		},
		get: func(c *Config) string { return fmt.Sprint(*field(c)) },
	}
}

// parseSpelled reads a number as commands print it: with a unit, if the key names one, or as the
// word for 0. zero is as in number.
func parseSpelled(key, zero, text string) (int64, bool) {
	switch {
	case (zero == "never" || zero == terms.Forever) && text == zero:
		return 0, true
	case terms.IsNoLimit(zero) && terms.IsNoLimit(text):
		return 0, true
	case !strings.ContainsFunc(text, isLetter):
		return 0, false
	case strings.HasSuffix(key, "_ms"):
		d, err := terms.ParseDuration(text)
		return d.Milliseconds(), err == nil && d%time.Millisecond == 0
	case strings.HasSuffix(key, "_bytes_per_second"):
		return terms.ParseBytes(strings.TrimSuffix(text, "/s"))
	case strings.Contains(key, "_bytes"):
		return terms.ParseBytes(text)
	}
	return 0, false
}

// oneOf is an integer setting with two allowed values.
func oneOf(key, env string, field func(*Config) *int, initial, other int) setting {
	s := number(key, env, field, initial, min(initial, other), max(initial, other), "")
	s.allowed = fmt.Sprintf("%d or %d", initial, other)
	store := s.set
	s.set = func(c *Config, text string) bool {
		n, _ := strconv.Atoi(text)
		return (n == initial || n == other) && store(c, text)
	}
	return s
}

// inRange reports whether n is in [lo, hi], or is 0 and zero gives that a meaning.
func inRange[T integer](n, lo, hi T, zero string) bool {
	if n == 0 && zero != "" {
		return true
	}
	return lo <= n && n <= hi
}

// duration is a setting like "10s". zero works as in number.
func duration(
	key, env string, field func(*Config) *time.Duration, initial, lo, hi time.Duration,
	zero string,
) setting {
	allowed := fmt.Sprintf("a duration like %q, from %s to %s", short(initial), short(lo), short(hi))
	if zero != "" {
		allowed = fmt.Sprintf("\"0s\" (%s), or %s", zero, allowed)
	}
	return setting{
		key: key, env: env, kind: textKind, initial: short(initial), allowed: allowed,
		set: func(c *Config, text string) bool {
			d, err := terms.ParseDuration(text)
			if err != nil || !inRange(d, lo, hi, zero) {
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

// millis is a duration setting written in milliseconds.
func millis(
	key, env string, field func(*Config) *time.Duration, initial, lo, hi int64, zero string,
) setting {
	count := func(c *Config) *int64 { return (*int64)(field(c)) }
	s := number(key, env, count, initial, lo, hi, zero)
	store := s.set
	s.set = func(c *Config, text string) bool {
		if !store(c, text) {
			return false
		}
		*field(c) *= time.Millisecond
		return true
	}
	s.get = func(c *Config) string { return fmt.Sprint(field(c).Milliseconds()) }
	return s
}

// boolean is a setting that is true or false.
func boolean(key, env string, field func(*Config) *bool, initial bool) setting {
	return setting{
		key: key, env: env, kind: booleanKind, initial: strconv.FormatBool(initial),
		allowed: "true or false",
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

// text is a string setting. A nil valid allows any string.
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

// choice is a setting that must be one of words. The first is the default.
func choice(key, env string, field func(*Config) *string, words ...string) setting {
	valid := func(value string) bool { return slices.Contains(words, value) }
	return text(key, env, field, words[0], "one of "+strings.Join(words, ", "), valid)
}

// list is a setting that holds several strings, each of which must satisfy valid.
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
				items[i] = strings.TrimSpace(items[i])
				if !valid(items[i]) {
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
func secret(
	env string, field func(*Config) *Secret, allowed string, valid func(string) bool,
) setting {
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

const allowedAddr = `host:port like "127.0.0.1:7942"; an empty host means all interfaces`

// isAddr reports whether a server can listen on s.
func isAddr(s string) bool {
	host, port, err := net.SplitHostPort(s)
	if err != nil || strings.ContainsAny(host, " /@") {
		return false
	}
	return isPort(port, 0)
}

func isAddrOrEmpty(s string) bool { return s == "" || isAddr(s) }

// isOriginOrEmpty accepts an HTTP or HTTPS URL that has only a host and a port.
func isOriginOrEmpty(s string) bool {
	scheme, host, _ := strings.Cut(strings.TrimSuffix(s, "/"), "://")
	isHTTP := scheme == "http" || scheme == "https"
	return s == "" || (isHTTP && host != "" && !strings.ContainsAny(host, "/?#@ "))
}

// isPort reports whether s is a port number of at least lo. Only a listener may use port 0.
func isPort(s string, lo uint64) bool {
	n, err := strconv.ParseUint(s, 10, 16)
	return err == nil && n >= lo
}

// isPeer reports whether s has the form id@host:port.
func isPeer(s string) bool {
	id, addr, ok := strings.Cut(s, "@")
	return ok && isNodeID(id) && isDialable(addr)
}

// isNodeID reports whether s is a valid node ID.
func isNodeID(s string) bool {
	if s == "" || len(s) > 255 {
		return false
	}
	for _, r := range s {
		if !isLetter(r) && !isDigit(r) && !strings.ContainsRune("._-", r) {
			return false
		}
	}
	return true
}

func isLetter(r rune) bool { return ('a' <= r && r <= 'z') || ('A' <= r && r <= 'Z') }
func isDigit(r rune) bool  { return '0' <= r && r <= '9' }
