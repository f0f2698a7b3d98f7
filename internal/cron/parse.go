package cron

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	gocron "github.com/netresearch/go-cron"
)

// searchYears covers the longest wait, which is for a fifth Sunday in February around 2100.
const searchYears = 41

// syntax has the options of every reading. DSTSkip only spares the search for changes in UTC.
const syntax = gocron.Minute | gocron.Hour | gocron.Dom | gocron.Month | gocron.Dow |
	gocron.Descriptor | gocron.Extended | gocron.DowOrDom | gocron.DSTSkip

// The positions of the fields.
const (
	minute = iota
	hour
	day
	month
	weekday
	fieldCount
)

// bounds describes the values of a field. The names, if any, begin at min.
type bounds struct {
	min, max uint64
	names    []string
}

var fieldBounds = [fieldCount]bounds{
	minute:  {min: 0, max: 59},
	hour:    {min: 0, max: 23},
	day:     {min: 1, max: 31},
	month:   {1, 12, strings.Fields("jan feb mar apr may jun jul aug sep oct nov dec")},
	weekday: {0, 7, strings.Fields("sun mon tue wed thu fri sat")},
}

const wantFields = `must have minute, hour, day, month and weekday, as in "30 2 * * mon-fri"`

// parse returns the library's reading of an expression, with further options.
func parse(expression string, options gocron.ParseOption) (*gocron.SpecSchedule, error) {
	parsed, err := gocron.MustNewParser(syntax | options).WithMaxSearchYears(searchYears).
		Parse(strings.TrimSpace(expression))
	if word, ok := errors.AsType[*strconv.NumError](err); ok {
		return nil, wordError(word.Num)
	}
	if err != nil {
		return nil, fmt.Errorf("is invalid: %w", err)
	}
	spec, ok := parsed.(*gocron.SpecSchedule)
	if !ok {
		return nil, errors.New(wantFields)
	}
	spec.Location = time.UTC
	return spec, nil
}

// wordError explains a word that stands where a number or a name should.
func wordError(word string) error {
	switch {
	case word == "":
		return errors.New("lacks a number beside a - or a /")
	case strings.Contains(word, "~"):
		return fmt.Errorf("has %.20q, but a time cannot be random; choose one", word)
	case len(word) <= len("friL") && strings.HasSuffix(word, "L"):
		return fmt.Errorf("has %q; the last Friday of a month is fri#L, and its last day is L", word)
	}
	return fmt.Errorf("has %.20q, which is no number, or name of three letters", word)
}

// parseStored returns the reading by which a schedule runs.
func parseStored(expression string) (*gocron.SpecSchedule, error) {
	expression = strings.TrimSpace(expression)
	fields := strings.Fields(expression)
	var wrapped [fieldCount]uint64
	switch {
	case len(expression) > gocron.MaxSpecLength:
		return nil, fmt.Errorf("must have at most %d bytes", gocron.MaxSpecLength)
	case strings.Contains(expression, "TZ="):
		return nil, errors.New(wantFields + "; the time zone is a setting of its own")
	case strings.HasPrefix(expression, "@every"), expression == "@reboot":
		return nil, fmt.Errorf("%s; %.20s names no fixed times", wantFields, fields[0])
	case strings.HasPrefix(expression, "@"):
	case len(fields) > fieldCount && strings.Contains(expression, "?"):
		return nil, errors.New(wantFields + "; from Quartz or EventBridge, leave out the second " +
			"and the year, and write the weekdays by name, because 1 is Sunday there")
	case len(fields) != fieldCount:
		return nil, fmt.Errorf("%s; it has %d fields, not %d", wantFields, len(fields), fieldCount)
	default:
		for i, b := range fieldBounds {
			fields[i], wrapped[i] = b.cutWrapped(fields[i])
		}
	}

	spec, err := parse(strings.Join(fields, " "), gocron.LenientSteps)
	if err != nil {
		return nil, err
	}
	spec.Minute |= wrapped[minute]
	spec.Hour |= wrapped[hour]
	spec.Dom |= wrapped[day]
	spec.Month |= wrapped[month]
	spec.Dow |= gocron.NormalizeDOW(wrapped[weekday])
	// The search would be slow without a minute or an hour. The option StrictDays misses "30W 2".
	if spec.Minute == 0 || spec.Hour == 0 || spec.Next(time.Unix(0, 0).UTC()).IsZero() {
		return nil, errors.New("names a day or a time that does not exist")
	}
	return spec, nil
}

// cutWrapped takes the ranges that wrap around out of a field, and returns their values as bits.
// Stored schedules need them read as the library no longer does: either end may be out of bounds,
// as in 60-5 or 60/5, and a step counts Sunday as both 7 and 0.
func (b bounds) cutWrapped(field string) (rest string, bits uint64) {
	items := strings.Split(field, ",")
	for i, item := range items {
		span, stepText, hasStep := strings.Cut(item, "/")
		from, to, hasEnd := strings.Cut(span, "-")
		if !hasStep {
			stepText = "1"
		} else if !hasEnd {
			to = strconv.FormatUint(b.max, 10)
		}
		first, isFirst := b.value(from)
		last, isLast := b.value(to)
		step, _ := bounds{}.value(stepText)
		if !isFirst || !isLast || step == 0 || first <= last || last > b.max {
			continue
		}
		size := b.max - b.min + 1
		for v := first; v <= last+size; v += step {
			bits |= 1 << (b.min + (v-b.min)%size)
		}
		items[i] = "," // the library skips empty items, and the field must not vanish
	}
	return strings.Join(items, ","), bits
}

// value returns the value of a number or a name.
func (b bounds) value(word string) (_ uint64, ok bool) {
	if i := slices.Index(b.names, strings.ToLower(word)); i >= 0 {
		return b.min + uint64(i), true
	}
	n, err := strconv.Atoi(word)
	if err != nil || n < 0 {
		return 0, false
	}
	return uint64(n), true
}
