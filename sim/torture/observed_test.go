package torture

import (
	"bytes"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// builder builds a history step by step. Its clock advances by a millisecond at each call and each
// return.
type builder struct {
	h       observations
	clock   time.Duration
	process int
}

func newBuilder() *builder {
	return &builder{h: observations{visibility: time.Second, maxLostAckAge: 200 * time.Millisecond}}
}

// handleFor makes a receipt handle from a letter.
func handleFor(letter string) string { return fmt.Sprintf("0:0:%d", letter[0]) }

func deliveryAt(c copyID, handle string, at time.Duration) delivery {
	return delivery{copy: c, handle: handle, call: at, ret: at}
}

func (s *builder) tick() time.Duration {
	s.clock += time.Millisecond
	return s.clock
}

func (s *builder) wait(d time.Duration) { s.clock += d }

func (s *builder) deliver(message int, offset int64, handle string) {
	s.h.deliveries = append(s.h.deliveries, delivery{
		copy: copyID{"t", 0, offset}, handle: handleFor(handle), message: message, process: s.process, call: s.tick(), ret: s.tick(),
	})
}

func (s *builder) settle(handle string, v verb, o outcome) {
	for _, d := range s.h.deliveries {
		if d.handle == handleFor(handle) {
			s.h.settled = append(s.h.settled, settleOp{d.copy, d.handle, v, s.process, s.tick(), s.tick(), o})
			return
		}
	}
}

func (s *builder) restart(graceful bool) {
	s.h.deaths = append(s.h.deaths, death{at: s.tick(), over: s.tick(), graceful: graceful, asked: graceful})
	s.process++
}

// The rules of the shared checker have their tests in package history.
func TestRulesOfOneNode(t *testing.T) {
	for name, c := range map[string]struct {
		build func(*builder)
		want  string // text of the only expected violation, or "" for none
	}{
		"a redelivery after a crash": {func(s *builder) {
			s.deliver(1, 0, "a")
			s.restart(false)
			s.settle("a", ack, refused)
			s.deliver(1, 0, "b")
			s.settle("b", ack, ok)
		}, ""},
		"stored twice": {func(s *builder) {
			s.deliver(1, 0, "a")
			s.restart(false)
			s.deliver(1, 1, "b")
		}, "stored 2 times"},
		"a copy changes its message": {func(s *builder) {
			s.deliver(1, 0, "a")
			s.restart(false)
			s.deliver(2, 0, "b")
		}, "was message 1 and then message 2"},
	} {
		s := newBuilder()
		c.build(s)
		requireViolation(t, s.h.check(), c.want, name)
	}
}

func requireViolation(t *testing.T, f findings, want, name string) {
	if want == "" {
		require.Empty(t, f.violations, name)
		return
	}
	require.Len(t, f.violations, 1, name)
	require.Contains(t, f.violations[0], want, name)
}

// RTY-17 lets a handle outlast its process, but only a graceful stop, and only in a tracked topic.
func TestHandleAfterARestart(t *testing.T) {
	for name, c := range map[string]struct {
		count    int
		graceful bool
		want     string
	}{
		"saved":       {1, true, ""},
		"plain topic": {0, true, "after a restart"},
		"killed":      {1, false, "after a restart"},
	} {
		s := newBuilder()
		s.h.sentAt = []time.Duration{0}
		s.counted(0, "a", c.count)
		s.restart(c.graceful)
		s.settle("a", ack, ok)
		requireViolation(t, s.h.check(), c.want, name)
	}
}

// The text and HTML reports both have the shared checker's violations and its tally.
func TestReport(t *testing.T) {
	r := twoOwners()
	r.deliverTwice(true, firstCopy)
	v := r.verdictAfter()
	require.False(t, v.Passed())
	require.Contains(t, v.Text(), "INV-07: message 0 of torture-0")
	require.Contains(t, v.Text(), "an ack stays")
	require.NoError(t, v.History.Validate())
	var page bytes.Buffer
	require.NoError(t, v.HTML(&page))
	for _, want := range []string{"FAILED", "INV-07", "an ack stays", "<iframe srcdoc"} {
		require.Contains(t, page.String(), want)
	}
	require.False(t, (&Report{Undecided: 1}).Passed(), "an undecided check does not count as passed")
}

// A server that fails to start yields an error, not a verdict.
func TestRunWithoutServer(t *testing.T) {
	_, err := Run(t.Context(), Config{Binary: "false", Dir: t.TempDir()})
	require.ErrorContains(t, err, "the server did not start")
	_, err = Run(t.Context(), Config{Binary: "/nonexistent/narad", Dir: t.TempDir()})
	require.ErrorContains(t, err, "no such file")
}
