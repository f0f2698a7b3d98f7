package server

import (
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"narad/engine"
	"narad/internal/phrase"
	"narad/server/declare/terms"
)

// param is one unescaped query parameter.
type param struct{ name, value string }

// params holds a request's query parameters in order.
type params []param

// errQuery rejects a query string that does not parse completely. Skipping the bad part would be
// dangerous: losing "extend=0" turns a nack into an ack.
var errQuery = badRequest("malformed query string")

// maxParams limits the parameters of a query, since each takes far more memory than its text.
const maxParams = 1000

// query parses the query string like [url.ParseQuery], but without allocating a map.
func (x *exchange) query() (params, error) {
	raw := x.r.URL.RawQuery
	if raw == "" {
		return nil, nil
	}
	if strings.IndexByte(raw, ';') >= 0 {
		return nil, errQuery
	}
	q := params(x.params[:0])
	for raw != "" {
		var pair string
		pair, raw, _ = strings.Cut(raw, "&")
		if pair == "" {
			continue
		}
		if len(q) == maxParams {
			return nil, badf("the query string has more than %d parameters", maxParams)
		}
		name, value, _ := strings.Cut(pair, "=")
		name, err := unescape(name)
		if err != nil {
			return nil, errQuery
		}
		if value, err = unescape(value); err != nil {
			return nil, errQuery
		}
		q = append(q, param{name, value})
	}
	return q, nil
}

// flagParam applies [params.flag] to the query.
func (x *exchange) flagParam(name string) (bool, error) {
	q, err := x.query()
	if err != nil {
		return false, err
	}
	return q.flag(name)
}

// onlyParams applies [params.only] to the query.
func (x *exchange) onlyParams(names ...string) error {
	q, err := x.query()
	if err != nil {
		return err
	}
	return q.only(names...)
}

// unescape is [url.QueryUnescape] with a fast path for text that has no escapes.
func unescape(s string) (string, error) {
	if strings.IndexByte(s, '%') < 0 && strings.IndexByte(s, '+') < 0 {
		return s, nil
	}
	return url.QueryUnescape(s)
}

// first returns the first parameter with this name.
func (q params) first(name string) (value string, given bool) {
	for i := range q {
		if q[i].name == name {
			return q[i].value, true
		}
	}
	return "", false
}

func (q params) has(name string) bool {
	_, given := q.first(name)
	return given
}

// only rejects unknown, empty and repeated parameters. It is for destructive requests, where
// ignoring one would do more than the client meant to.
func (q params) only(names ...string) error {
	for _, p := range q {
		if !slices.Contains(names, p.name) {
			return badf("unknown parameter %.64q; this request takes only %s",
				p.name, strings.Join(names, ", "))
		}
		if _, _, err := q.single(p.name); err != nil {
			return err
		}
	}
	return nil
}

// single returns a parameter that may appear only once and must not be empty.
func (q params) single(name string) (value string, given bool, err error) {
	for i := range q {
		if q[i].name != name {
			continue
		}
		if given {
			return "", false, badf("%v must not be repeated", phrase.Field(name))
		}
		value, given = q[i].value, true
	}
	if given && value == "" {
		return "", false, badf("%v must not be empty", phrase.Field(name))
	}
	return value, given, nil
}

// partition returns the requested partition, or engine.AnyPartition. The engine checks its range.
func (q params) partition() (int32, error) {
	n, given, err := q.nonNegative("partition")
	if !given {
		return engine.AnyPartition, err
	}
	return n, nil
}

// nonNegative parses an optional integer. After an error, given is false.
func (q params) nonNegative(name string) (_ int32, given bool, err error) {
	text, given, err := q.single(name)
	if err != nil || !given {
		return 0, false, err
	}
	n, err := strconv.ParseUint(text, 10, 31)
	if err != nil {
		return 0, false, badf("%v must be a non-negative integer", phrase.Field(name))
	}
	return int32(n), true, nil
}

// flag parses a boolean parameter. Absent or empty means false.
func (q params) flag(name string) (bool, error) {
	switch value, _ := q.first(name); value {
	case "", "false", "0":
		return false, nil
	case "true", "1":
		return true, nil
	}
	return false, badf("%v must be true or false", phrase.Field(name))
}

// boolean is a strict flag: the parameter may appear only once and must not be empty. If it is not
// given, the result is absent.
func (q params) boolean(name string, absent bool) (bool, error) {
	if _, given, err := q.single(name); err != nil || !given {
		return absent, err
	}
	return q.flag(name)
}

// duration parses a non-negative duration. Absent means 0.
func (q params) duration(name string) (time.Duration, error) {
	text, given, err := q.single(name)
	if err != nil || !given {
		return 0, err
	}
	d, err := terms.ParseDuration(text)
	if err != nil || d < 0 {
		return 0, badf("%v must be a non-negative duration such as 10s", phrase.Field(name))
	}
	return d, nil
}

// visibility returns the length of lease that a request asks for, or 0 for the default.
func (q params) visibility() (time.Duration, error) {
	if !q.has("visibility") {
		return 0, nil
	}
	d, err := q.duration("visibility")
	if err != nil || d < time.Millisecond || d > engine.MaxVisibility {
		return 0, badf("{visibility} must be one duration between 1ms and 12h")
	}
	return d, nil
}

// count parses an integer between 1 and limit. Absent means 0.
func (q params) count(name string, limit int) (int, error) {
	text, given, err := q.single(name)
	if err != nil || !given {
		return 0, err
	}
	n, err := strconv.Atoi(text)
	if err != nil || n < 1 || n > limit {
		return 0, badf("%v must be an integer between 1 and %d", phrase.Field(name), limit)
	}
	return n, nil
}
