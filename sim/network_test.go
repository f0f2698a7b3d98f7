package sim

import (
	"io"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/env"
	"narad/env/envtest"
)

func TestNetConforms(t *testing.T) {
	for seed := range uint64(3) {
		envtest.RunNet(t, func(t *testing.T, body func(*env.Env, envtest.Pair)) {
			run(t, Options{Seed: seed, Policy: Policy{Kind: Swarm}}, func(w *World) {
				a, b := w.Machine("a", MachineConfig{}), w.Machine("b", MachineConfig{})
				b.Boot(forever)
				a.Boot(func(e *env.Env) {
					body(e, envtest.Pair{A: a.Net(), B: b.Net(), AddrB: "b"})
				}).Wait()
			})
		})
	}
}

// listen copies the data from every session that the machine accepts to out.
func listen(e *env.Env, m *Machine, out io.Writer) {
	for {
		s, _ := m.Net().Accept()
		e.Go("read", func() { io.Copy(out, s) })
	}
}

func dial(m *Machine, to string) (env.Session, error) {
	return m.Net().Dial(to, to, m.Process().Env().Now().Add(time.Second))
}

// line is a session from a to b. Each end records its input, and "$" at EOF.
type line struct {
	a, b         *Machine
	fromA, fromB env.Session
	atA, atB     strings.Builder
}

func newLine(t *testing.T, w *World) *line {
	l := &line{a: w.Machine("a", MachineConfig{}), b: w.Machine("b", MachineConfig{})}
	note := func(e *env.Env, s env.Session, out *strings.Builder) {
		io.Copy(out, s)
		out.WriteString("$")
		forever(e)
	}
	l.b.Boot(func(e *env.Env) {
		l.fromB, _ = l.b.Net().Accept()
		note(e, l.fromB, &l.atB)
	})
	l.a.Boot(func(e *env.Env) {
		var err error
		l.fromA, err = dial(l.a, "b")
		require.NoError(t, err)
		note(e, l.fromA, &l.atA)
	})
	w.Env().Sleep(time.Second)
	return l
}

func TestPartitionIsSilentAndOneWay(t *testing.T) {
	run(t, Options{}, func(w *World) {
		l := newLine(t, w)
		io.WriteString(l.fromA, "under way, ")
		w.Net().Partition("a", "b")
		io.WriteString(l.fromA, "later")
		io.WriteString(l.fromB, "back")
		_, err := dial(l.a, "b")
		require.ErrorIs(t, err, errDialTimeout)
		require.Empty(t, l.atB.String())
		require.Equal(t, "back", l.atA.String())
		w.Net().Reopen("a", "b")
		w.Env().Sleep(time.Second)
		require.Equal(t, "under way, later", l.atB.String())
	})
}

func TestBrokenSessionLosesAnySuffix(t *testing.T) {
	for name, fault := range map[string]func(*World, *line){
		"break": func(w *World, _ *line) { w.Net().Break("b", "a") },
		"crash": func(_ *World, l *line) { l.a.CrashProcess() },
	} {
		seen := map[string]bool{}
		for seed := range uint64(60) {
			run(t, Options{Seed: seed}, func(w *World) {
				l := newLine(t, w)
				io.WriteString(l.fromA, "a")
				io.WriteString(l.fromA, "bcd")
				fault(w, l)
				w.Env().Sleep(time.Second)
				seen[l.atB.String()] = true
				require.Equal(t, name == "break", l.atA.String() == "$")
			})
		}
		require.Equal(t, map[string]bool{"$": true, "ab$": true, "abc$": true, "abcd$": true}, seen)
	}
}

func TestPeerPowerLossIsDetectedOnWrite(t *testing.T) {
	run(t, Options{}, func(w *World) {
		l := newLine(t, w)
		l.b.PowerLoss()
		w.Env().Sleep(time.Minute)
		require.Empty(t, l.atA.String())
		_, err := dial(l.a, "b")
		require.ErrorIs(t, err, errRefused)
		io.WriteString(l.fromA, "anybody?")
		w.Env().Sleep(time.Second)
		require.Equal(t, "$", l.atA.String())
	})
}

func TestOldSessionDataMayArriveLate(t *testing.T) {
	run(t, Options{}, func(w *World) {
		l := newLine(t, w)
		w.Net().ConfigureLink("a", "b", NetConfig{BytesPerSecond: 1})
		io.WriteString(l.fromA, "old")
		l.fromA.Close()
		w.Net().Heal()
		w.Go("listen", func() { listen(w.Env(), l.b, &l.atB) })
		s, err := dial(l.a, "b")
		require.NoError(t, err)
		io.WriteString(s, "new, ")
		w.Env().Sleep(time.Minute)
		require.Equal(t, "new, old$", l.atB.String())
	})
}
