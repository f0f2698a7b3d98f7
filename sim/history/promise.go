package history

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/dustin/go-humanize"
)

// Promise is something that Narad guarantees to its clients.
type Promise int

// The promises.
const (
	NoLoss       Promise = iota // an accepted message is delivered until it is settled
	Unchanged                   // what is delivered was produced, and with these contents
	StoredOnce                  // its topic stores a message once for each produce, or for each ID
	AckStays                    // an acked copy is not delivered again, and its failures stay counted
	LeaseHolds                  // nobody else gets a leased copy, and its handle works
	LeaseEnds                   // the handle of a lease that has ended does not work
	DelayHolds                  // a delayed message is not delivered early
	BackoffHolds                // nor is one that was given back with a backoff
	InOrder                     // the messages of an ordered key take turns, in the order of acceptance
	WithinLimits                // leases stay within the concurrencies and rates, and a topic within its size
	Progress                    // absent faults, a waiting consumer gets a due message, and a topic with room accepts
	OnSchedule                  // the latest occurrence of a schedule runs, and never early
	RightAnswers                // a search says what became of a job, or that it cannot tell
	promiseCount
)

var promises = [promiseCount]struct{ check, text string }{
	NoLoss:       {"loss", "no message is lost"},
	Unchanged:    {"contents", "it arrives unchanged"},
	StoredOnce:   {"copies", "it is stored once"},
	AckStays:     {"acks", "an ack stays"},
	LeaseHolds:   {"leases", "a lease holds"},
	LeaseEnds:    {"ended-leases", "an ended lease is over"},
	DelayHolds:   {"delays", "a delay holds"},
	BackoffHolds: {"backoffs", "a backoff holds"},
	InOrder:      {"order", "a key keeps its order"},
	WithinLimits: {"limits", "a limit holds"},
	Progress:     {"liveness", "work is not held up"},
	OnSchedule:   {"schedules", "a schedule is kept"},
	RightAnswers: {"answers", "a search is right"},
}

// String returns the promise in a user's words.
func (p Promise) String() string { return promises[p].text }

// Check returns the name of the promise's check, such as "history/acks".
func (p Promise) Check() string { return "history/" + promises[p].check }

// Count says how a promise has fared. Each claim is judged, waived or skipped.
type Count struct {
	Judged int `json:"judged"`
	// Tested is how many of the judged claims then met a fault that they had to survive.
	Tested int `json:"tested"`
	// Waived counts the claims that an exception covers, by the Cause of their [Row]. A waived
	// claim is still judged up to the time of its fault, and most are kept all the same.
	Waived map[string]int `json:"waived,omitempty"`
	// Happened counts the waived claims that a client has seen broken, such as an ack that was
	// really undone. It has the keys of Waived.
	Happened map[string]int `json:"happened,omitempty"`
	// Skipped counts the claims that no exception covers, and that the history shows too little to
	// judge in full, by what it lacks.
	Skipped map[string]int `json:"skipped,omitempty"`
	// Searched is how many stored copies or ordered keys had overlapping calls, so that porcupine
	// has searched for a legal order of them.
	Searched int `json:"searched,omitempty"`
}

// AllWaived returns the sum of c.Waived.
func (c Count) AllWaived() int { return sumOf(c.Waived) }

// AllHappened returns the sum of c.Happened.
func (c Count) AllHappened() int { return sumOf(c.Happened) }

// AllSkipped returns the sum of c.Skipped.
func (c Count) AllSkipped() int { return sumOf(c.Skipped) }

func sumOf(counts map[string]int) (sum int) {
	for _, n := range counts { // order-free: a sum
		sum += n
	}
	return sum
}

// Causes returns the keys of c.Waived, the most frequent first.
func (c Count) Causes() []string { return byFrequency(c.Waived) }

func byFrequency(counts map[string]int) []string {
	return slices.SortedFunc(maps.Keys(counts), func(a, b string) int {
		return cmp.Or(counts[b]-counts[a], cmp.Compare(a, b))
	})
}

func addTo(counts *map[string]int, cause string, claims int) {
	if *counts == nil {
		*counts = map[string]int{}
	}
	(*counts)[cause] += claims
}

// Tally has a Count for each [Promise]. The zero value is empty.
type Tally [promiseCount]Count

// Add adds the counts of other to t.
func (t *Tally) Add(other Tally) {
	for p, c := range other {
		t[p].Judged += c.Judged
		t[p].Tested += c.Tested
		t[p].Searched += c.Searched
		for cause, n := range c.Waived { // order-free: sums
			addTo(&t[p].Waived, cause, n)
		}
		for cause, n := range c.Happened { // order-free: sums
			addTo(&t[p].Happened, cause, n)
		}
		for why, n := range c.Skipped { // order-free: sums
			addTo(&t[p].Skipped, why, n)
		}
	}
}

// Searched returns how many histories of a stored copy or an ordered key porcupine has checked.
func (t Tally) Searched() (sum int) {
	for _, c := range t {
		sum += c.Searched
	}
	return sum
}

// Waived describes each promise that was waived, and why, without numbers. It leaves out
// [Progress] unless work was really held up, because every fault and every edit waives that.
func (t Tally) Waived() (lines []string) {
	for p, c := range t {
		if len(c.Waived) > 0 && (Promise(p) != Progress || len(c.Happened) > 0) {
			lines = append(lines, fmt.Sprintf("%v (%s)", Promise(p), strings.Join(c.Causes(), "; ")))
		}
	}
	return lines
}

// String returns a table with a row for each promise that has had a claim. It lists the three main
// causes of each promise's waivers; [Tally.Table] can list all. The skipped claims follow it.
func (t Tally) String() string { return t.Table(3) }

// Table is like String, and lists up to maxCauses causes for each promise.
func (t Tally) Table(maxCauses int) string {
	const format = "%-22s %10s %17s %8s %9s  %s"
	var b strings.Builder
	row := func(cells ...any) {
		b.WriteString(strings.TrimRight(fmt.Sprintf(format, cells...), " "))
		b.WriteByte('\n')
	}
	number := func(n int) string { return humanize.Comma(int64(n)) }

	row("promise", "judged", "then met a fault", "waived", "happened", "")
	var unclaimed []string
	hasWaivers := false
	for p, c := range t {
		name, judged, tested := Promise(p).String(), number(c.Judged), number(c.Tested)
		causes, waived, happened := c.Causes(), c.AllWaived(), c.AllHappened()
		hasWaivers = hasWaivers || waived > 0
		switch {
		case c.Judged+waived+c.AllSkipped() == 0:
			unclaimed = append(unclaimed, name)
		case waived == 0:
			row(name, judged, tested, "0", "", "")
		}
		for i, cause := range causes {
			if i == maxCauses && i+1 < len(causes) {
				row("", "", "", number(waived), number(happened), fmt.Sprintf("for %d rarer causes", len(causes)-i))
				break
			}
			row(name, judged, tested, number(c.Waived[cause]), number(c.Happened[cause]), cause)
			name, judged, tested = "", "", ""
			waived, happened = waived-c.Waived[cause], happened-c.Happened[cause]
		}
	}
	if hasWaivers {
		b.WriteString("waived: not judged, because the guarantees make the exception on the right\n" +
			"happened: Narad really used that exception, which is no failure\n")
	}
	heading := "skipped: not judged in full, because the history shows too little\n"
	for p, c := range t {
		name := Promise(p).String()
		for _, why := range byFrequency(c.Skipped) {
			fmt.Fprintf(&b, "%s  %-22s %8s  %s\n", heading, name, number(c.Skipped[why]), why)
			heading, name = "", ""
		}
	}
	if len(unclaimed) > 0 {
		fmt.Fprintf(&b, "never came up: %s\n", strings.Join(unclaimed, "; "))
	}
	return b.String()
}
