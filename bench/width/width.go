// Package width measures how the cost of each feature grows. It runs real servers, and drives each
// feature through each interface that has it, at a usual size and at ten times that.
//
// A feature joins by one entry in the table in cases.go. The entry prepares what it needs, passes
// its work to run.measure, and checks the outcome. The operations in messages.go and topics.go use
// the interface of the row that is running.
//
// This package is not a stable API.
package width

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"

	"narad/bench/report"
)

// Options configure [Run].
type Options struct {
	Narad    []string       // the binaries to compare; at least one
	Dir      string         // for the servers' data
	Seed     uint64         // of all inputs
	Only     *regexp.Regexp // selects rows by name
	Rounds   int
	Quick    bool // tiny sizes and no pauses; the results are meaningless
	Progress func(format string, args ...any)
}

// factor is the ratio of the two sizes.
const factor = 10

// scene is one thing that grows, and the features that it could slow down.
type scene struct {
	of    string // what the size counts
	usual int
	nodes int      // 0 means one
	env   []string // of the servers
	// fill, if set, builds a state that the scene's features share, and that they leave about as
	// they found it. Otherwise each row gets new servers.
	fill     func(*run)
	features []feature
}

// feature is an entry of the table. It yields a row for each of its interfaces.
type feature struct {
	name string
	per  string // the unit of work
	via  []via
	do   func(*run)
}

// row is a feature through one interface, and its results.
type row struct {
	name    string
	scene   *scene
	feature feature
	via     via
	samples map[sampleKey][]Cost // one for each round
}

type sampleKey struct {
	build int // an index of Options.Narad
	large bool
}

// Run measures the selected rows. A row that fails is left out of the table and named in the error.
func Run(ctx context.Context, o Options) ([]report.Section, error) {
	groups := selectRows(o.Only)
	rows := slices.Concat(groups...)
	if len(rows) == 0 {
		return nil, fmt.Errorf("no row matches %q", o.Only)
	}
	o.Progress("%d rows, seed %d", len(rows), o.Seed)
	var failures []error
	for round := range o.Rounds {
		for i, group := range groups {
			o.Progress("round %d of %d, part %d of %d: %s", round+1, o.Rounds, i+1, len(groups), title(group))
			for _, large := range []bool{false, true} {
				for turn := range o.Narad {
					key := sampleKey{build: (turn + round) % len(o.Narad), large: large}
					if err := o.sample(ctx, group, key); err != nil {
						o.Progress("%v", err)
						failures = append(failures, err)
					}
					if ctx.Err() != nil {
						return nil, ctx.Err()
					}
				}
			}
		}
	}
	return []report.Section{o.section(rows)}, errors.Join(failures...)
}

func title(group []*row) string {
	if len(group) == 1 {
		return group[0].name
	}
	return fmt.Sprintf("%s and %d more", group[0].name, len(group)-1)
}

// selectRows returns the rows whose names match, in groups that share their servers.
func selectRows(only *regexp.Regexp) (groups [][]*row) {
	for _, s := range scenes {
		var rows []*row
		for _, f := range s.features {
			for _, v := range f.via {
				name := fmt.Sprintf("%s: %s (%s)", s.of, f.name, v)
				if s.nodes > 1 {
					name = fmt.Sprintf("%d nodes, %s", s.nodes, name)
				}
				if only.MatchString(name) {
					rows = append(rows, &row{name, &s, f, v, map[sampleKey][]Cost{}})
				}
			}
		}
		if s.fill == nil {
			groups = slices.AppendSeq(groups, slices.Chunk(rows, 1))
		} else if len(rows) > 0 {
			groups = append(groups, rows)
		}
	}
	return groups
}

// size returns the scene's size in a sample.
func (o Options) size(s *scene, large bool) int {
	n := s.usual
	if o.Quick {
		n = 2
	}
	if large {
		n *= factor
	}
	return n
}

// sample measures a group of rows once, at one size and with one build.
func (o Options) sample(ctx context.Context, group []*row, key sampleKey) error {
	s := group[0].scene
	size, binary := o.size(s, key.large), o.Narad[key.build]
	failed := func(name string, err error) error {
		return fmt.Errorf("%s, size %d, %s: %w", name, size, binary, err)
	}
	stage, err := newStage(o, s, binary, size)
	if err != nil {
		return failed(group[0].name, err)
	}
	defer stage.close()
	if s.fill != nil {
		if _, err := stage.play(ctx, s.of, viaGo, s.fill); err != nil {
			return failed("preparing "+s.of, err)
		}
	}
	var failures []error
	for _, r := range group {
		cost, err := stage.play(ctx, r.name, r.via, r.feature.do)
		if err == nil && cost.Units == 0 {
			err = errors.New("nothing was measured")
		}
		if err != nil {
			failures = append(failures, failed(r.name, err))
			continue
		}
		r.samples[key] = append(r.samples[key], cost)
	}
	return errors.Join(failures...)
}
