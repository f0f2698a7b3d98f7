package torture

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"narad/sim/history"
	"narad/sim/traffic"
)

// Report is the result of a run.
type Report struct {
	History *history.History
	*history.Verdict
	Figures [][2]string // the name and the value of each measurement, for people

	Kills, Stops int // under load
	Pauses, Cuts int

	traffic.Counts
	Duplicates int // messages that their topic has delivered from more than one offset
	// Poison counts the accepted messages that consumers ack only as dead letters. DeadPoison and
	// DeadOthers count those of them, and of the others, that came from the dead-letter topic.
	Poison, DeadPoison, DeadOthers int
	Resumed                        int // leases that outlasted a graceful stop of their only copy
	Jobs                           traffic.Jobs
}

func (v *Report) count(m traffic.Message) {
	if m.Copies > 1 {
		v.Duplicates++
	}
	switch {
	case m.Accepted == 0:
	case m.Poison && m.Dead:
		v.Poison++
		v.DeadPoison++
	case m.Poison:
		v.Poison++
	case m.Dead:
		v.DeadOthers++
	}
}

// Passed reports whether there were no violations and no check timed out.
func (v *Report) Passed() bool { return len(v.Violations) == 0 && v.Undecided == 0 }

// Table returns the figures as plain text.
func (v *Report) Table() string {
	var b strings.Builder
	for _, f := range v.Figures {
		fmt.Fprintf(&b, "%-22s %s\n", f[0], f[1])
	}
	return b.String()
}

// Text returns the figures, the tally and the first violations. A run on real processes cannot be
// replayed, so each comes with its calls.
func (v *Report) Text() string {
	text := v.Table() + v.Tally.String()
	for _, broken := range v.Violations[:min(len(v.Violations), 5)] {
		text += fmt.Sprintf("\n%v\n%s%s\n", broken, broken.Story(), broken.Hint)
	}
	return text
}

func rounded(d time.Duration) time.Duration { return d.Round(time.Millisecond) }

// counted lists how often each thing has happened.
func counted(times map[string]int) string {
	var all []string
	for _, what := range slices.Sorted(maps.Keys(times)) {
		all = append(all, fmt.Sprintf("%s ×%d", what, times[what]))
	}
	return strings.Join(all, ", ")
}
