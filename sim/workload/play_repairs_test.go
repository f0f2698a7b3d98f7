package workload

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/engine/event"
	"narad/sim/history"
)

// playWith plays a scenario, and calls meddle once its nodes have started.
func playWith(t *testing.T, text string, meddle func(*run)) (*run, error) {
	t.Helper()
	r := newRun(playing(t, text, 1))
	r.plugins = append(r.plugins, &plugin{steps: func() { meddle(r) }})
	return r, r.drive()
}

// INV-37
func TestScenarioFailsAtAFalseReportOfDamage(t *testing.T) {
	reportLater := func(r *run) {
		r.w.Go("liar", func() {
			r.e.Sleep(3 * time.Second)
			r.nodes[0].listen(func(engine.Event) {})(event.ScrubFound{})
		})
	}
	const stored = "topic t\nproduce t a\nsleep 1s\n"
	_, err := playWith(t, stored+"crash\nrestart\nsleep 3s", reportLater)
	require.ErrorContains(t, err, "reports damage, but there is none")
	_, err = playWith(t, stored+"flip-bit *.log --message a\nsleep 3s", reportLater)
	require.NoError(t, err)
}

// REP-09
func TestScenarioFailsIfNoScrubComes(t *testing.T) {
	const damaged = "produce t a\nsleep 6s\nflip-bit n1 *.log --message a\nsleep 20s"
	for layout, want := range map[string]string{
		"topic t\n":                       "has not reported the damage",
		"nodes 3\ntopic t --replicas 3\n": "is still damaged",
	} {
		_, err := playWith(t, "storage --scrub-interval 5s\n"+layout+damaged, func(*run) {})
		require.NoError(t, err)
		// The nodes have started with the default of a day.
		_, err = playWith(t, layout+damaged, func(r *run) { r.plan.ScrubInterval = 5 * time.Second })
		require.ErrorContains(t, err, want)
	}
}

func TestProduceThatACrashCutsOffHasItsIncarnation(t *testing.T) {
	r, err := playWith(t, "topic t\ncrash at sync of *.wal\nproduce t a\nrestart", func(*run) {})
	require.NoError(t, err)
	produce := r.recorders[0].Calls[0]
	require.Equal(t, history.Unknown, produce.Outcome)
	require.NotEmpty(t, produce.Incarnation)
}
