package sim

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// Waivers come from incidents, so each must be reported once, with its machine and its size.
func TestIncidentsAreReported(t *testing.T) {
	var got []Incident
	run(t, Options{OnIncident: func(i Incident) { got = append(got, i) }}, func(w *World) {
		a := w.Machine("a", MachineConfig{})
		w.Machine("b", MachineConfig{})

		a.Pause(time.Second)
		a.JumpWall(-time.Minute)
		a.reportDelay(TaskDelayed, HealthyDelay)
		a.reportDelay(TaskDelayed, time.Second)
		w.Net().Partition("a", "b")
		w.Net().Heal()
		w.Net().Heal() // nothing is cut any longer
	})
	require.Equal(t, []Incident{
		{Kind: MachinePaused, Machine: "a", For: time.Second},
		{Kind: ClockStepped, Machine: "a", For: -time.Minute},
		{Kind: TaskDelayed, Machine: "a", For: time.Second},
		{Kind: LinkCut, Machine: "a", Peer: "b"},
		{Kind: LinkReopened, Machine: "a", Peer: "b"},
	}, got)
}
