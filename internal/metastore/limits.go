package metastore

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"
	"time"
)

// Limits holds the settings that decide when a due message may be leased. All fields are zero for a
// topic without them, and are then omitted from its encoding.
type Limits struct {
	// Concurrency and Rate apply to the whole topic. Each partition has a fixed share of them.
	Concurrency int32 `json:"concurrency,omitempty"`
	Rate        Rate  `json:"rate,omitzero"`
	// BurstMs is how much idle time a rate may save up. 0 means [MinBurst].
	BurstMs int64 `json:"burst_ms,omitempty"`
}

// Bounds of [Limits].
const (
	MaxConcurrency = 1 << 17
	// MinBurst covers the lateness of timers and consumers, which would otherwise lower a rate.
	MinBurst = 100 * time.Millisecond
	MaxBurst = time.Minute
)

// Throttles reports whether a limit may keep a due message from an idle consumer.
func (l Limits) Throttles() bool { return l.Concurrency != 0 || l.Rate.IsSet() }

// Burst returns BurstMs, or its default.
func (l Limits) Burst() time.Duration {
	return cmp.Or(time.Duration(l.BurstMs)*time.Millisecond, MinBurst)
}

// ConcurrencyShare returns a partition's part of the topic's concurrency, or 0 if there is none.
// The lowest partitions get the remainder.
func (t *Topic) ConcurrencyShare(partition int32) int {
	share := t.Concurrency / t.Partitions
	if partition < t.Concurrency%t.Partitions {
		share++
	}
	return int(share)
}

// Validate returns an error wrapping ErrInvalid if a topic with that many partitions cannot have
// these limits.
func (l Limits) Validate(partitions int32) error {
	invalid := func(format string, a ...any) error {
		return fmt.Errorf("%w limits: %s", ErrInvalid, fmt.Sprintf(format, a...))
	}
	switch {
	case l.Concurrency < 0 || l.Concurrency > MaxConcurrency:
		return invalid("concurrency must be 1 to %d, such as 10", MaxConcurrency)
	case l.Concurrency != 0 && l.Concurrency < partitions:
		return invalid("concurrency must be at least the number of partitions, %d, because each needs "+
			"a place; for less, create a topic with the limit, which has one partition", partitions)
	case !l.Rate.isValid():
		return invalid("rate %v", errRate)
	case l.BurstMs != 0 && (l.BurstMs < MinBurst.Milliseconds() || l.BurstMs > MaxBurst.Milliseconds()):
		return invalid("burst_ms must be %d to %d, such as 1000",
			MinBurst.Milliseconds(), MaxBurst.Milliseconds())
	}
	return nil
}

// Rate is N leases Per second, minute or hour, from 1/m to 10000/s. The zero value is no limit. As
// text it is such as "10/s", "60/m" or "1000/h", or "none".
type Rate struct {
	N   int
	Per time.Duration
}

const maxPerSecond = 10_000

var errRate = fmt.Errorf("must be 1/m to %d/s, such as 10/s, 60/m or 1000/h, or none", maxPerSecond)

var rateUnits = map[time.Duration]string{time.Second: "s", time.Minute: "m", time.Hour: "h"}

// ParseRate is the inverse of [Rate.String], and also takes "" for none. Its error continues a
// sentence that begins with the name of the setting.
func ParseRate(text string) (r Rate, err error) {
	if text == "" || text == r.String() {
		return r, nil
	}
	count, unit, _ := strings.Cut(text, "/")
	if r.N, err = strconv.Atoi(count); err == nil {
		r.Per, err = time.ParseDuration("1" + unit)
	}
	if err != nil || !r.isValid() || r.String() != text {
		return Rate{}, errRate
	}
	return r, nil
}

func (r Rate) isValid() bool {
	seconds := int(r.Per / time.Second)
	inRange := r.N >= max(seconds/60, 1) && r.N <= maxPerSecond*seconds
	return !r.IsSet() || (rateUnits[r.Per] != "" && inRange)
}

// IsSet reports whether r limits anything.
func (r Rate) IsSet() bool { return r != Rate{} }

// Interval returns the time between the leases of one of some equal shares, rounded up. It is 0
// if r is not set.
func (r Rate) Interval(shares int32) time.Duration {
	if !r.IsSet() {
		return 0
	}
	n := time.Duration(r.N)
	return (r.Per*time.Duration(shares) + n - 1) / n
}

// String implements [fmt.Stringer].
func (r Rate) String() string {
	if !r.IsSet() {
		return "none"
	}
	return fmt.Sprintf("%d/%s", r.N, rateUnits[r.Per])
}

// MarshalText implements [encoding.TextMarshaler].
func (r Rate) MarshalText() ([]byte, error) { return []byte(r.String()), nil }

// UnmarshalText implements [encoding.TextUnmarshaler].
func (r *Rate) UnmarshalText(text []byte) (err error) {
	if *r, err = ParseRate(string(text)); err != nil {
		return fmt.Errorf("a rate %w", err)
	}
	return nil
}
