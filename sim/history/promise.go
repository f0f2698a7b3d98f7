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
	promiseCount
)

var promiseNames = [promiseCount]string{
	NoLoss:       "no message is lost",
	Unchanged:    "it arrives unchanged",
	StoredOnce:   "it is stored once",
	AckStays:     "an ack stays",
	LeaseHolds:   "a lease holds",
	LeaseEnds:    "an ended lease is over",
	DelayHolds:   "a delay holds",
	BackoffHolds: "a backoff holds",
	InOrder:      "a key keeps its order",
	WithinLimits: "a limit holds",
}

// String returns the promise in a user's words.
func (p Promise) String() string { return promiseNames[p] }

// Count says how a promise has fared. Each claim is either judged or waived.
type Count struct {
	Judged int `json:"judged"`
	// Tested is how many of the judged claims then met a fault that they had to survive.
	Tested int `json:"tested"`
	// Waived counts the other claims, by the Cause of their [Row]. A waived claim is still judged
	// up to the time of its fault, and most are kept all the same.
	Waived map[string]int `json:"waived,omitempty"`
}

// AllWaived returns the sum of c.Waived.
func (c Count) AllWaived() (sum int) {
	for _, n := range c.Waived { // order-free: a sum
		sum += n
	}
	return sum
}

// Causes returns the keys of c.Waived, the most frequent first.
func (c Count) Causes() []string {
	return slices.SortedFunc(maps.Keys(c.Waived), func(a, b string) int {
		return cmp.Or(c.Waived[b]-c.Waived[a], cmp.Compare(a, b))
	})
}

func (c *Count) waive(cause string, claims int) {
	if c.Waived == nil {
		c.Waived = map[string]int{}
	}
	c.Waived[cause] += claims
}

// Tally has a Count for each [Promise]. The zero value is empty.
type Tally [promiseCount]Count

// Add adds the counts of other to t.
func (t *Tally) Add(other Tally) {
	for p, c := range other {
		t[p].Judged += c.Judged
		t[p].Tested += c.Tested
		for cause, n := range c.Waived { // order-free: sums
			t[p].waive(cause, n)
		}
	}
}

// Waived describes each promise that was waived, and why, without numbers.
func (t Tally) Waived() (lines []string) {
	for p, c := range t {
		if len(c.Waived) > 0 {
			lines = append(lines, fmt.Sprintf("%v (%s)", Promise(p), strings.Join(c.Causes(), "; ")))
		}
	}
	return lines
}

// String returns a table with a row for each promise that has had a claim. It lists the three main
// causes of each promise's waivers; [Tally.Table] can list all.
func (t Tally) String() string { return t.Table(3) }

// Table is like String, and lists up to maxCauses causes for each promise.
func (t Tally) Table(maxCauses int) string {
	const format = "%-22s %10s %17s %8s  %s"
	var b strings.Builder
	row := func(promise, judged, tested, waived, cause string) {
		b.WriteString(strings.TrimRight(fmt.Sprintf(format, promise, judged, tested, waived, cause), " "))
		b.WriteByte('\n')
	}
	number := func(n int) string { return humanize.Comma(int64(n)) }

	row("promise", "judged", "then met a fault", "waived", "")
	var unclaimed []string
	for p, c := range t {
		name, judged, tested := Promise(p).String(), number(c.Judged), number(c.Tested)
		causes, rest := c.Causes(), c.AllWaived()
		switch {
		case c.Judged+rest == 0:
			unclaimed = append(unclaimed, name)
		case rest == 0:
			row(name, judged, tested, "0", "")
		}
		for i, cause := range causes {
			if i == maxCauses && i+1 < len(causes) {
				row("", "", "", number(rest), fmt.Sprintf("for %d rarer causes", len(causes)-i))
				break
			}
			row(name, judged, tested, number(c.Waived[cause]), cause)
			name, judged, tested, rest = "", "", "", rest-c.Waived[cause]
		}
	}
	if len(unclaimed) > 0 {
		fmt.Fprintf(&b, "never came up: %s\n", strings.Join(unclaimed, "; "))
	}
	return b.String()
}
