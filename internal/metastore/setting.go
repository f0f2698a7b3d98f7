package metastore

import (
	"fmt"
	"slices"
	"time"

	"narad/internal/phrase"
)

// Setting is a row of [Settings].
type Setting struct {
	Name  string // in the HTTP API and in the stored record
	Flag  string // on the command line and in a topic file
	Field string // in Go structs; see [Form]

	Unit     Unit
	Min, Max int64 // of a number, or of each delay
	Zero     Zero  // what 0 means; empty if it is out of range
	Default  int64 // of a number, on a server that configures no other

	// CheckText checks a text that is not empty. Its error continues a sentence that begins with
	// the setting's name. DefaultText is what an empty one means, or empty for none.
	CheckText   func(string) error
	DefaultText string

	Fixed    bool // it is set at creation
	OnlyTrue bool // other settings and topics can turn it on, so a flag or a file cannot say false

	Help string // what it is, for the flag and the reference
	More string // sentences for the reference alone
}

// Unit is the kind of a setting's value.
type Unit int

// The units, with the types of their values in the API's form.
const (
	UnitCount   Unit = iota // int64
	UnitMillis              // int64
	UnitBytes               // int64
	UnitBool                // bool
	UnitTopic               // string; empty for none
	UnitText                // string
	UnitRate                // Rate
	UnitDelays              // []int64 of milliseconds
	UnitWeights             // map[string]int
)

// Zero is the meaning of a number that is 0.
type Zero string

// The meanings of 0.
const (
	ZeroDefault Zero = "the default"
	ZeroForever Zero = "forever"
	ZeroNoLimit Zero = "no limit"
	ZeroNone    Zero = "none"
)

// SettingNamed returns the setting with a name in the API, or nil.
func SettingNamed(name string) *Setting {
	if i := slices.IndexFunc(Settings, func(s Setting) bool { return s.Name == name }); i >= 0 {
		return &Settings[i]
	}
	return nil
}

// Quantity returns a number with the setting's unit.
func (s *Setting) Quantity(n int64) phrase.Phrase {
	switch s.Unit {
	case UnitMillis, UnitDelays:
		return phrase.Millis(n)
	case UnitBytes:
		return phrase.Bytes(n)
	}
	return phrase.Count(n)
}

// Range describes the valid values, apart from those that mean none, forever or the default. It is
// nil for a boolean, a topic or a text.
func (s *Setting) Range() phrase.Phrase {
	switch s.Unit {
	case UnitBool, UnitTopic, UnitText:
		return nil
	case UnitRate:
		return phrase.Sprintf("%s", rateRange)
	case UnitDelays:
		return phrase.Sprintf("at most %d delays of 0 to %v", MaxBackoffDelays, s.Quantity(s.Max))
	case UnitWeights:
		return phrase.Sprintf("1 to %d for each of at most %d keys", MaxWeight, MaxWeights)
	}
	if s.Max >= longestMs {
		return phrase.Sprintf("at least %v", s.Quantity(s.Min))
	}
	return phrase.Sprintf("%v to %v", s.Quantity(s.Min), s.Quantity(s.Max))
}

// Allowed is like [Setting.Range], but includes 0 if that is valid.
func (s *Setting) Allowed() phrase.Phrase {
	switch s.Zero {
	case "":
		return s.Range()
	case ZeroForever:
		return phrase.Sprintf("0 (forever) or %v", s.Range())
	}
	return phrase.Sprintf("%v, or 0 for %s", s.Range(), s.Zero)
}

// Check returns an error that names the setting if a value is out of range. The value may have any
// type that a [Form] supports.
func (s *Setting) Check(value any) error {
	name := phrase.Field(s.Name)
	if d, found := fractionIn(value); found {
		return phrase.Errorf("%v has a duration of %v, must have whole milliseconds", name, d)
	}
	switch v := apiValue(value).(type) {
	case int64:
		if v > s.Max && s.Max >= longestMs {
			return phrase.Errorf("%v is %d, must be at most %d", name, v, s.Max)
		}
		if (v < s.Min || v > s.Max) && (v != 0 || s.Zero == "") {
			return phrase.Errorf("%v is %v, must be %v", name, s.Quantity(v), s.Allowed())
		}
	case []int64:
		if len(v) > MaxBackoffDelays {
			return phrase.Errorf("%v has %d delays, must have at most %d", name, len(v), MaxBackoffDelays)
		}
		if i := slices.IndexFunc(v, func(ms int64) bool { return ms < 0 || ms > s.Max }); i >= 0 {
			return phrase.Errorf("%v has a delay of %v, must be 0 to %v",
				name, s.Quantity(v[i]), s.Quantity(s.Max))
		}
	case string:
		if v == "" {
			break
		}
		if s.Unit == UnitText {
			if err := s.CheckText(v); err != nil {
				return phrase.Errorf("%v %v", name, err)
			}
		} else if err := ValidateName(v); err != nil {
			return phrase.Errorf("%v: %v", name, err)
		}
	case Rate:
		if !v.isValid() {
			return phrase.Errorf("%v %v", name, errRate)
		}
	case map[string]int:
		if !validWeights(v) {
			return phrase.Errorf("%v %v", name, ErrWeights)
		}
	}
	return nil
}

// fractionIn returns a duration in value that is no whole number of milliseconds.
func fractionIn(value any) (_ time.Duration, found bool) {
	list, _ := value.([]time.Duration)
	if d, ok := value.(time.Duration); ok {
		list = []time.Duration{d}
	}
	for _, d := range list {
		if d%time.Millisecond != 0 {
			return d, true
		}
	}
	return 0, false
}

// Values holds the values of some settings, by their names in the API.
type Values map[string]any

// Check returns the error of the first value that is out of range.
func (v Values) Check() error {
	for _, s := range Settings {
		if value, found := v[s.Name]; found {
			if err := s.Check(value); err != nil {
				return err
			}
		}
	}
	return nil
}

// invalidSettings wraps the error of a check in ErrInvalid, unless it is nil.
func invalidSettings(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%w settings: %w", ErrInvalid, err)
}
