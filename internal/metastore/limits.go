package metastore

import (
	"cmp"
	"encoding/json"
	"fmt"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"narad/internal/phrase"
)

// Limits holds the settings that decide when a due message may be leased. All fields are zero for a
// topic without them, and are then omitted from its encoding.
type Limits struct {
	// Concurrency and Rate apply to the whole topic.
	Concurrency int32 `json:"concurrency,omitempty"`
	Rate        Rate  `json:"rate,omitzero"`
	// BurstMs is how much idle time a rate may save up. 0 means [MinBurst].
	BurstMs int64 `json:"burst_ms,omitempty"`

	// Fair makes the keys of each partition take turns. It needs a tracked topic that is not
	// ordered, and the fields below need it.
	Fair           bool    `json:"fair,omitempty"`
	KeyConcurrency int32   `json:"key_concurrency,omitempty"`
	KeyRate        Rate    `json:"key_rate,omitzero"`
	Weights        Weights `json:"weights,omitempty"`
}

// Bounds of [Limits].
const (
	MaxConcurrency = 1 << 17
	// MinBurst covers the lateness of timers and consumers, which would otherwise lower a rate.
	MinBurst = 100 * time.Millisecond
	MaxBurst = time.Minute

	MaxWeights   = 64
	MaxWeight    = 1000
	MaxWeightKey = 256 // bytes
)

// Throttles reports whether a limit may keep a due message from an idle consumer.
func (l Limits) Throttles() bool {
	return l.Concurrency != 0 || l.Rate.IsSet() || l.KeyConcurrency != 0 || l.KeyRate.IsSet()
}

// NeedsFair reports whether a setting implies Fair.
func (l Limits) NeedsFair() bool {
	return l.KeyConcurrency != 0 || l.KeyRate.IsSet() || l.Weights != ""
}

// Burst returns BurstMs, or its default.
func (l Limits) Burst() time.Duration {
	return cmp.Or(time.Duration(l.BurstMs)*time.Millisecond, MinBurst)
}

// Validate returns an error wrapping ErrInvalid if a topic with those retry settings cannot have
// these limits.
func (l Limits) Validate(r Retry) error {
	switch {
	case l == Limits{}:
		return nil
	case l.Fair && r.Ordered:
		return invalidSettings(phrase.Errorf("an {ordered} topic cannot be fair, or have limits or " +
			"weights for its keys, which already run one message at a time"))
	case (l.NeedsFair() && !l.Fair) || (l.Fair && !r.Tracked):
		return fmt.Errorf("%w settings: those for keys need a fair and tracked topic", ErrInvalid)
	}
	return invalidSettings(limitsForm.Get(&l).Check())
}

var limitsForm = FormOf[Limits]()

// Weights gives some keys longer turns. It is a JSON object with sorted keys, or empty, so that
// [Topic] stays comparable.
type Weights string

// ErrWeights continues a sentence that begins with the name of the setting.
var ErrWeights = fmt.Errorf("must give 1 to %d to each of at most %d keys, such as critical=20; "+
	"a key has 1 to %d bytes of UTF-8", MaxWeight, MaxWeights, MaxWeightKey)

// NewWeights packs weights by key. Check them first, because JSON replaces invalid UTF-8.
func NewWeights(byKey map[string]int) Weights {
	if len(byKey) == 0 {
		return ""
	}
	text, _ := json.Marshal(byKey) // it cannot fail for this type
	return Weights(text)
}

// Map returns the weights by key, or nil if there are none.
func (w Weights) Map() (byKey map[string]int) {
	if w != "" {
		_ = json.Unmarshal([]byte(w), &byKey) // NewWeights has made it
	}
	return byKey
}

func validWeights(byKey map[string]int) bool {
	for key, weight := range byKey { // order-free: any will do
		validKey := key != "" && len(key) <= MaxWeightKey && utf8.ValidString(key)
		if !validKey || weight < 1 || weight > MaxWeight {
			return false
		}
	}
	return len(byKey) <= MaxWeights
}

// MarshalJSON implements [json.Marshaler].
func (w Weights) MarshalJSON() ([]byte, error) { return []byte(cmp.Or(w, "{}")), nil }

// UnmarshalJSON implements [json.Unmarshaler].
func (w *Weights) UnmarshalJSON(text []byte) error {
	var byKey map[string]int
	err := json.Unmarshal(text, &byKey)
	*w = NewWeights(byKey)
	return err
}

// Rate is N leases Per second, minute or hour, from 1/m to 10000/s. The zero value is no limit. As
// text it is such as "10/s", "60/m" or "1000/h", or "none".
type Rate struct {
	N   int
	Per time.Duration
}

const maxPerSecond = 10_000

var (
	rateRange = fmt.Sprintf("1/m to %d/s with a whole count, such as 10/s, 60/m or 1000/h", maxPerSecond)
	errRate   = fmt.Errorf("must be %s, or none", rateRange)
)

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

// Interval returns the time between leases, rounded up. It is 0 if r is not set.
//
// A rate of N means at most N leases in any period. A pacer that has saved up [MinBurst] is that
// far ahead of its schedule, so the schedule spreads N leases over a period plus MinBurst.
func (r Rate) Interval() time.Duration {
	if !r.IsSet() {
		return 0
	}
	n := time.Duration(r.N)
	return (r.Per + MinBurst + n - 1) / n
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
