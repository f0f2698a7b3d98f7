// Package cron computes the occurrences of a cron expression in a time zone.
//
// A library parses and matches the expression, always in UTC. This package maps local times to
// instants, and so decides what happens when a zone changes its offset:
//
//   - An expression that matches every hour follows real time, and keeps its intervals.
//   - Any other occurs once for each local time. In a repeated hour that is the first pass, and a
//     skipped time occurs at the moment of the change.
package cron

import (
	"cmp"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"time"
	_ "time/tzdata" // for images without zone data; the system's takes precedence

	gocron "github.com/netresearch/go-cron"
)

// searchYears covers the longest wait for 29 February, which is around a year such as 2100.
const searchYears = 9

var parser = gocron.MustNewParser(gocron.Minute | gocron.Hour | gocron.Dom | gocron.Month |
	gocron.Dow | gocron.Descriptor | gocron.Extended | gocron.DowOrDom,
).WithMaxSearchYears(searchYears)

// Schedule is an expression in a zone. It is immutable.
type Schedule struct {
	spec *gocron.SpecSchedule
	zone *time.Location
}

// Parse returns the schedule of an expression in an IANA zone, where "" is UTC. Its error continues
// a sentence that begins with the name of the faulty setting.
func Parse(expression, zone string) (s Schedule, err error) {
	if s.zone, err = LoadZone(zone); err != nil {
		return s, err
	}
	const want = `must have minute, hour, day, month and weekday, as in "30 2 * * mon-fri"`
	if strings.Contains(expression, "TZ=") {
		return s, fmt.Errorf("%s; the time zone is a setting of its own", want)
	}
	parsed, err := parser.Parse(strings.TrimSpace(expression))
	if word, ok := errors.AsType[*strconv.NumError](err); ok {
		return s, fmt.Errorf("%s: %.20q is no number, or name of three letters", want, word.Num)
	}
	if err != nil {
		return s, fmt.Errorf("%s: %w", want, err)
	}
	var ok bool
	if s.spec, ok = parsed.(*gocron.SpecSchedule); !ok { // such as @every, which has no fixed times
		return s, errors.New(want)
	}
	s.spec.Location = time.UTC
	if s.spec.Next(time.Unix(0, 0).UTC()).IsZero() {
		return s, errors.New("names a day that does not exist")
	}
	return s, nil
}

var zones sync.Map // *time.Location by name; loading one reads a file

// LoadZone returns an IANA zone, where "" is UTC. Its error is like that of [Parse].
func LoadZone(name string) (*time.Location, error) {
	name = cmp.Or(name, "UTC")
	if zone, found := zones.Load(name); found {
		return zone.(*time.Location), nil
	}
	zone, err := time.LoadLocation(name)
	// The machine's own zone may differ between nodes, and so may the files that paths name.
	if err != nil || name == "Local" || name[0] < 'A' || name[0] > 'Z' ||
		strings.Contains(name, ".") || strings.Contains(name, "//") {
		return nil, fmt.Errorf("is %.64q, must be an IANA name such as Europe/Berlin or UTC", name)
	}
	zones.Store(name, zone)
	return zone, nil
}

// Zone returns the schedule's zone.
func (s Schedule) Zone() *time.Location { return s.zone }

// Next returns the first occurrence after t. Times are Unix seconds.
func (s Schedule) Next(t int64) int64 {
	const everyHour = 1<<24 - 1
	followsRealTime := s.spec.Hour&everyHour == everyHour

	p := s.periodAt(t)
	after := t + p.offset // a local time
	if !followsRealTime {
		after = max(after, p.start-1+s.periodAt(p.start-1).offset) // a repeated hour has had its turn
	}
	for {
		at := s.spec.Next(time.Unix(after, 0).UTC()).Unix() - p.offset
		if at < p.end {
			return max(at, p.start)
		}
		// After a zone's last listed change, package time may date a period from the new year.
		start := p.end
		p = s.periodAt(start)
		p.start = start
		if followsRealTime {
			after = p.start - 1 + p.offset
		}
	}
}

// Latest returns the last occurrence that is later than after, and not later than until. Its cost
// does not grow with the distance between the two.
func (s Schedule) Latest(after, until int64) (at int64, found bool) {
	for back := int64(60); ; back *= 2 {
		from := max(after, until-back)
		for next := s.Next(from); from < next && next <= until; next = s.Next(from) {
			from, found = next, true
		}
		if found || from == after {
			return from, found
		}
	}
}

// period is a span of time in which a zone has one offset. It excludes its end.
type period struct{ start, end, offset int64 }

func (s Schedule) periodAt(t int64) period {
	const day = 24 * 60 * 60
	local := time.Unix(t, 0).In(s.zone)
	_, offset := local.Zone()
	start, end := local.ZoneBounds()
	p := period{start: start.Unix(), end: end.Unix(), offset: int64(offset)}
	switch {
	case end.IsZero():
		p.end = 1 << 62
	case p.end <= t: // package time ends some periods a day before the end of a leap year
		p.start, p.end = p.end, p.end+day
	}
	return p
}
