package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/dustin/go-humanize/english"

	"narad/sim/campaign"
	"narad/sim/workload"
)

// Exit statuses.
const (
	exitOK          = 0
	exitFailed      = 1
	exitUsage       = 2
	exitInterrupted = 128 + int(syscall.SIGINT) // interrupted before any failure
)

// verdict is a command's final output: a line with ok or FAIL, and the command to run next.
type verdict struct {
	what        string // what was tested, such as "300 seeds"
	took        time.Duration
	failures    []string // a few words per failure; empty on success
	next        string   // the command that explains the first failure
	interrupted bool
	missed      bool // a planted bug was expected to cause a failure
	classes     classes
	reach       *reach // nil unless it judges a change
}

// write prints the verdict and returns the exit status.
func (v verdict) write(to io.Writer) int {
	reservation := ""
	if v.reach != nil {
		v.reach.write(to)
		reservation = v.reach.reservation()
	}
	v.classes.write(to)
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
	case v.missed:
		fmt.Fprintf(to, "missed  %s in %v: no check caught the planted bug\n", v.what, took)
		if v.next != "" {
			fmt.Fprintf(to, "next  %s\n", v.next)
		}
		return exitOK
	}
	fmt.Fprintf(to, "ok    %s in %v%s\n", v.what, took, reservation)
	return exitOK
}

// kindOf returns the broken rule, or else a few words about the failure.
func kindOf(err error) string {
	cause := campaign.CauseOf(err)
	return cmp.Or(cause.Rule, shorten(cause.Group, 80))
}

// tally counts failures by kind: "INV-02 in 3 seeds".
func tally(kinds []string, unit string) (lines []string) {
	count := map[string]int{}
	for _, k := range kinds {
		count[k]++
	}
	for _, k := range slices.Sorted(maps.Keys(count)) {
		lines = append(lines, fmt.Sprintf("%s in %s", k, english.Plural(count[k], unit, "")))
	}
	return lines
}

// untilInterrupt returns a context that is cancelled by the first SIGINT or SIGTERM. A second
// signal kills the process.
func untilInterrupt() (context.Context, context.CancelFunc) {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop)
	return ctx, stop
}

// announceInterrupt tells the user what the command is waiting for once ctx is cancelled, unless
// stop is called first.
func announceInterrupt(ctx context.Context, p *progress, what string) (stop func() bool) {
	return context.AfterFunc(ctx, func() {
		p.clear()
		fmt.Fprintf(os.Stderr, "interrupted: waiting for %s to finish; press Ctrl-C again to exit now\n", what)
	})
}

// usageError prints err with a pointer to the help, and returns exitUsage.
func usageError(command string, err error) int {
	fmt.Fprintf(os.Stderr, "%s: %v\nRun \"%[1]s --help\" for usage.\n", command, err)
	return exitUsage
}

// cannotRun prints an error that prevents a verdict, and returns exitUsage.
func cannotRun(err error) int {
	fmt.Fprintln(os.Stderr, "narad-sim:", err)
	return exitUsage
}

const undecided = "history check timed out"

// failIfUndecided fails a single run in which a history check timed out, as a campaign would.
func (v *verdict) failIfUndecided(r workload.Result) {
	if r.UnknownHistories > 0 {
		v.fail("", undecided)
	}
}

// fail adds failures. The first call sets the suggested next command.
func (v *verdict) fail(next string, failures ...string) {
	v.failures = append(v.failures, failures...)
	if v.next == "" {
		v.next = next
	}
}
