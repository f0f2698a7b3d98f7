package scenario

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"narad/sim"
	"narad/sim/internal/spell"
	"narad/sim/point"
)

// Aim postpones a fault until a node reaches a point or makes a file call.
type Aim struct {
	Nth    int    // from 1; 0 for each in turn
	Point  string // "" for a file call
	Calls  Calls
	Before bool // strike before the call has any effect, instead of during it
}

// anyPoint is the Point of an aim that counts all points.
const anyPoint = "point"

// MatchesPoint reports whether a visit to the point counts.
func (a *Aim) MatchesPoint(name string) bool { return a.Point == name || a.Point == anyPoint }

// Calls selects file calls.
type Calls struct {
	Op   sim.Op // sim.OpAny: all that change the disk
	File string // see [MatchesFile]; "": any
}

// Matches reports whether a call is one of c.
func (c Calls) Matches(op sim.Op, file string) bool {
	changes := op != sim.OpRead && op != sim.OpOpen
	if op != c.Op && (c.Op != sim.OpAny || !changes) {
		return false
	}
	return c.File == "" || MatchesFile(c.File, file)
}

// serial matches the parts of a file's name that differ between runs, or are merely long.
var serial = regexp.MustCompile(`[0-9a-f]{12,}`)

// DescribeCall names a file call in the words of an aim.
func DescribeCall(op sim.Op, file string) string {
	file = strings.TrimPrefix(strings.TrimPrefix(file, "/"), "data/")
	return fmt.Sprintf("%v of %s", op, serial.ReplaceAllString(file, "*"))
}

func (c *Calls) setOp(name string) error {
	names := []string{"operation"}
	for op := sim.OpAny + 1; op <= sim.OpResize; op++ {
		names = append(names, op.String())
	}
	c.Op = sim.Op(slices.Index(names, name))
	return spell.Check("file operation", name, names)
}

func (c *Calls) setFile(pattern string) (err error) {
	c.File, err = parseFile(pattern)
	return err
}

var (
	ordinal = regexp.MustCompile(`^([1-9]\d{0,8})(?:st|nd|rd|th)$`)
	errAim  = errors.New(`an aim reads: at "POINT", at 2nd sync of FILE, or before each operation`)
)

// parseAim parses the words from "at" or "before" on.
func parseAim(words []string) (*Aim, error) {
	if words[0] == "after" {
		return nil, errors.New(`to strike after an operation, aim "before" the next one, or "at" a point`)
	}
	a := &Aim{Nth: 1, Before: words[0] == "before"}
	words = words[1:]
	if len(words) > 1 {
		if m := ordinal.FindStringSubmatch(words[0]); m != nil {
			a.Nth, _ = strconv.Atoi(m[1])
			words = words[1:]
		} else if words[0] == "each" {
			a.Nth, words = 0, words[1:]
		}
	}
	switch {
	case len(words) == 0:
		return nil, errAim
	case len(words) == 1 && words[0] == anyPoint:
		a.Point = anyPoint
		return a, nil
	case strings.ContainsAny(words[0], ": "):
		a.Point = strings.Join(words, " ")
		if err := spell.Check("point", a.Point, point.Names()); err != nil {
			return nil, fmt.Errorf(`%w ("narad-sim points" lists them)`, err)
		}
		return a, nil
	case len(words) == 1:
		return a, a.Calls.setOp(words[0])
	case len(words) == 3 && words[1] == "of":
		return a, errors.Join(a.Calls.setOp(words[0]), a.Calls.setFile(words[2]))
	}
	return nil, errAim
}
