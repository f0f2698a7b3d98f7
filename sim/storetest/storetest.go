package storetest

import (
	"cmp"
	"flag"
	"fmt"
	"testing"
	"time"

	"narad/sim"
	"narad/sim/shrink"
)

var (
	seedsFlag  = flag.Int("storetest.seeds", 0, "try this many seeds, whatever the test says")
	replayFlag = flag.String("storetest.replay", "", "execute only the `run` that a failure has named")
)

// Options configure [Run]. The zero value suits a small store.
type Options struct {
	// Seeds is the number of runs. The default is 1,000.
	Seeds int
	// Ops is the mean number of times that [T.More] returns true in a long boot that no crash cuts
	// short. The default is 30. Raise it if the store takes more to rotate or compact its files.
	Ops int
	// Machine sets the disk's personality, faults and latency. The default disk undoes whatever
	// package vfs allows it to, and fails no call. The last boot is spared from faults.
	Machine sim.MachineConfig
	// Timeout is the real time after which a run counts as hung. The default is 20 s.
	Timeout time.Duration
}

// One seed in repeatEvery runs twice, to find nondeterminism.
const repeatEvery = 20

// Run calls body once for each of the seeds from 1 on, and fails t at the first run that fails. It
// also fails t if a seed does not always give the same run, or if the runs could not have found
// anything. body must call [T.CrashLoop], and keep no state from one run to the next.
//
// The runs take turns. Tests that call Run may be parallel.
func Run(t testing.TB, o Options, body func(*T)) {
	t.Helper()
	if o.Seeds < 0 || o.Ops < 0 || o.Timeout < 0 || *seedsFlag < 0 {
		t.Fatal("storetest: Seeds, Ops and Timeout must not be negative")
	}
	o.Seeds = cmp.Or(*seedsFlag, o.Seeds, 1000)
	o.Ops = cmp.Or(o.Ops, 30)
	o.Timeout = cmp.Or(o.Timeout, 20*time.Second)
	s := &search{Options: o, test: t, body: body}

	do := s.trySeeds
	if *replayFlag != "" {
		do = func() (string, bool) { return s.replay(*replayFlag) }
	}
	report, ok := do()
	if !ok {
		t.Fatal(report)
	}
	t.Log(report)
}

// search is one call of Run.
type search struct {
	Options
	test testing.TB
	body func(*T)
}

func (s *search) trySeeds() (report string, ok bool) {
	var total coverage
	for i := range s.Seeds {
		in := shrink.Input{Tail: uint64(i + 1)}
		title := fmt.Sprint("seed ", in.Tail)
		r := s.execute(in)
		if r.failure != nil && r.failure.isMisuse() {
			r.story = r.story[max(len(r.story)-10, 0):] // it is not shrunk, and the cause is at its end
			return s.report(title+" cannot be simulated. Its story ends", in, r), false
		}
		if r.failure != nil || i%repeatEvery == 0 {
			if again := s.execute(in); again.hash != r.hash || again.key() != r.key() {
				return title + " " + difference(r, again), false
			}
		}
		if r.failure != nil {
			in, r = s.shrink(in, r)
			return s.report(title+" fails; this is the shortest run found that fails alike", in, r), false
		}
		total.add(r.coverage)
	}
	if why := total.vacuous(); why != "" {
		return "nothing was tested: " + why, false
	}
	return fmt.Sprintf("%d seeds pass, with %v", s.Seeds, total), true
}

func (s *search) replay(name string) (report string, ok bool) {
	in, err := parseRun(name)
	if err != nil {
		return fmt.Sprintf("-storetest.replay=%s: %v", name, err), false
	}
	r := s.execute(in)
	if r.failure != nil {
		return s.report("the replay fails", in, r), false
	}
	return "the replay passes. Other file calls make it another run, so run all seeds too:\n\n" +
		r.story.String(), true
}

func (s *search) report(title string, in shrink.Input, r result) string {
	return fmt.Sprintf("%s:\n\n%v\n%s\n\nreplay: go test -run '%s' -storetest.replay=%s",
		title, r.story, r.failure.text, runPattern(s.test.Name()), formatRun(in))
}
