package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"maps"
	"os"
	"os/signal"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"

	"narad/sim/workload"
)

// Exit statuses.
const (
	exitOK          = 0
	exitFailed      = 1
	exitUsage       = 2
	exitInterrupted = 128 + int(syscall.SIGINT) // interrupted before any failure
)

// verdict is the end of a command: one line with ok or FAIL, and one with the command to run next.
type verdict struct {
	what        string        // the subject: "300 seeds"
	took        time.Duration // the whole duration
	failures    []string      // a few words for each; none: ok
	next        string        // the command that explains the first failure
	interrupted bool          // the command was interrupted before its end
}

// write prints the last lines of a command and returns its exit status.
func (v verdict) write(to io.Writer) int {
	took := v.took.Round(100 * time.Millisecond)
	switch {
	case len(v.failures) > 0:
		fmt.Fprintf(to, "FAIL  %s in %v: %s\n", v.what, took, strings.Join(v.failures, ", "))
		if v.next != "" {
			fmt.Fprintf(to, "next  %s\n", v.next)
		}
		return exitFailed
	case v.interrupted:
		fmt.Fprintf(to, "stopped  %s in %v: nothing failed so far\n", v.what, took)
		return exitInterrupted
	}
	fmt.Fprintf(to, "ok    %s in %v\n", v.what, took)
	return exitOK
}

// rule finds the name of the check in an error.
var rule = regexp.MustCompile(`\b(INV|AVL|API|ORD|COM|CON|INF|LOG|PUMP|REC|WAL|Q)-\d+\b`)

// kindOf returns the violated rule of a failure, or else a short form of its text.
func kindOf(err error) string {
	if id := rule.FindString(err.Error()); id != "" {
		return id
	}
	kind, _, _ := strings.Cut(workload.Fingerprint(err), ":")
	return shorten(kind, 60)
}

// tally counts failures by kind: "INV-02 in 3 seeds".
func tally(kinds []string, unit string) (lines []string) {
	count := map[string]int{}
	for _, k := range kinds {
		count[k]++
	}
	for _, k := range slices.Sorted(maps.Keys(count)) {
		lines = append(lines, fmt.Sprintf("%s in %s", k, plural(count[k], unit)))
	}
	return lines
}

func plural(n int, what string) string {
	if n == 1 {
		return "1 " + what
	}
	return fmt.Sprintf("%d %ss", n, what)
}

// untilInterrupt returns a context that ends with the first SIGINT or SIGTERM. A second one ends
// the process at once.
func untilInterrupt() (context.Context, context.CancelFunc) {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop)
	return ctx, stop
}

// finishing prints the work that delays the command after an interrupt. done cancels it.
func finishing(ctx context.Context, what string) (done func() bool) {
	return context.AfterFunc(ctx, func() {
		clearLine()
		const text = "interrupted: waiting for the end of %s; press Ctrl-C again to stop at once\n"
		fmt.Fprintf(os.Stderr, text, what)
	})
}

// wrongUse reports wrong arguments and returns the exit status. A request for help is no error.
func wrongUse(command string, err error) int {
	if errors.Is(err, flag.ErrHelp) {
		return exitOK
	}
	fmt.Fprintf(os.Stderr, "%s: %v\nTry \"%[1]s -h\".\n", command, err)
	return exitUsage
}

// campaignVerdict sums up a campaign. missed are the required goals that it did not reach.
func campaignVerdict(s workload.Summary, c workload.Campaign, missed []string) verdict {
	s.Seeds += c.Earlier()
	v := verdict{what: plural(s.Seeds, "seed"), took: s.Real, interrupted: s.Stopped}
	if s.Seeds < c.Seeds {
		v.what = fmt.Sprintf("%d of %d seeds", s.Seeds, c.Seeds)
	}
	if n := len(s.Failures); n > 0 {
		kinds := make([]string, n)
		for i, f := range s.Failures {
			kinds[i] = kindOf(f.Err)
		}
		v.fail(reproduce(s.Failures[0].Seed, c.Profile)+" -explain", tally(kinds, "seed")...)
	}
	if n := len(s.Diverged); n > 0 {
		again := fmt.Sprintf("-seeds 1 -first %d -twice", s.Diverged[0])
		v.fail(reproduceIn(again, c.Profile), "two runs differ in "+plural(n, "seed"))
	}
	if n := len(s.Undecided); n > 0 {
		v.fail(reproduce(s.Undecided[0], c.Profile), "histories not decided in time in "+plural(n, "seed"))
	}
	if len(missed) > 0 {
		again := fmt.Sprintf("-first %d -seeds %d -tables", c.First, c.Seeds)
		text := plural(len(missed), "goal") + " never reached: " + strings.Join(missed, ", ")
		v.fail(reproduceIn(again, c.Profile), text)
	}
	return v
}

// fail adds failures. The first call decides the next command.
func (v *verdict) fail(next string, failures ...string) {
	v.failures = append(v.failures, failures...)
	if v.next == "" {
		v.next = next
	}
}
