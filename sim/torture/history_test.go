package torture

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// builder builds a history step by step. Its clock advances by a millisecond at each call and each
// return.
type builder struct {
	h       history
	clock   time.Duration
	process int
}

func newBuilder() *builder {
	return &builder{h: history{visibility: time.Second, maxLostAckAge: 200 * time.Millisecond}}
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

func (s *builder) produce(message int, o outcome) {
	s.h.produced = append(s.h.produced, produceOp{message, o})
}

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

// beyondOneCopy lists the violations that a single copy's history cannot show, because they involve
// a message's producer or the age of a lost ack.
var beyondOneCopy = []string{
	"stored twice", "lost before delivery", "delivered though unsent", "a copy changes its message", "an old ack is undone", "windows do not add up over crashes",
	"a graceful stop undoes an ack",
}

// The checker finds each kind of violation, and accepts correct histories.
func TestHistoryCheck(t *testing.T) {
	for name, c := range map[string]struct {
		build func(*builder)
		want  string // text of the only expected violation, or "" for none
	}{
		"delivered and acknowledged": {func(s *builder) {
			s.produce(1, ok)
			s.deliver(1, 0, "a")
			s.settle("a", ack, ok)
			s.settle("a", ack, refused)
		}, ""},
		"every legal redelivery": {func(s *builder) {
			s.produce(1, ok)
			s.deliver(1, 0, "a")
			s.settle("a", nack, ok)
			s.deliver(1, 0, "b") // after a nack
			s.wait(time.Second)
			s.deliver(1, 0, "c") // after the expiry
			s.settle("b", ack, refused)
			s.restart(false)
			s.settle("c", ack, refused)
			s.deliver(1, 0, "d") // the crash dropped the lease
			s.settle("d", ack, ok)
			s.wait(100 * time.Millisecond)
			s.restart(false)
			s.deliver(1, 0, "e") // the crash undid the ack
			s.settle("e", ack, ok)
			s.produce(2, ok)
			s.deliver(2, 1, "f")
			s.settle("f", ack, unknown)
			s.restart(true)
			s.deliver(2, 1, "g") // the ack's outcome is unknown
			s.settle("g", ack, ok)
		}, ""},
		"an unknown produce that never arrived, one that did": {func(s *builder) {
			s.produce(1, unknown)
			s.produce(2, unknown)
			s.deliver(2, 0, "a")
			s.settle("a", ack, ok)
			s.produce(3, refused)
		}, ""},
		"stored twice": {func(s *builder) {
			s.produce(1, ok)
			s.deliver(1, 0, "a")
			s.settle("a", ack, ok)
			s.restart(false)
			s.deliver(1, 1, "b")
			s.settle("b", ack, ok)
		}, "stored 2 times"},
		"lost before delivery": {func(s *builder) { s.produce(1, ok) }, "never acknowledged (0 copies"},
		"lost after delivery": {func(s *builder) {
			s.produce(1, ok)
			s.deliver(1, 0, "a")
			s.settle("a", nack, ok)
		}, "never acknowledged (1 copies"},
		"delivered though unsent": {func(s *builder) {
			s.produce(1, refused)
			s.deliver(1, 0, "a")
			s.settle("a", ack, ok)
		}, "never reached the server"},
		"a copy changes its message": {func(s *builder) {
			s.deliver(1, 0, "a")
			s.restart(false)
			s.deliver(2, 0, "b")
		}, "was message 1 and then message 2"},
		"two leases at once": {func(s *builder) {
			s.deliver(1, 0, "a")
			s.wait(900 * time.Millisecond)
			s.deliver(1, 0, "b")
		}, "leased to two at once"},
		"two leases at once after an extension": {func(s *builder) {
			s.deliver(1, 0, "a")
			s.wait(900 * time.Millisecond)
			s.settle("a", extend, ok)
			s.wait(900 * time.Millisecond)
			s.deliver(1, 0, "b")
		}, "leased to two at once"},
		"an extend without a response guarantees nothing": {func(s *builder) {
			s.deliver(1, 0, "a")
			s.wait(900 * time.Millisecond)
			s.settle("a", extend, unknown)
			s.wait(900 * time.Millisecond)
			s.deliver(1, 0, "b")
			s.settle("b", ack, ok)
		}, ""},
		"a handle twice": {func(s *builder) {
			s.deliver(1, 0, "a")
			s.wait(2 * time.Second)
			s.deliver(1, 0, "a")
		}, "given out twice"},
		"a handle outlives its process": {func(s *builder) {
			s.deliver(1, 0, "a")
			s.restart(false)
			s.settle("a", ack, ok)
		}, "was accepted by process 1"},
		"a lapsed lease settles": {func(s *builder) {
			s.deliver(1, 0, "a")
			s.wait(1100 * time.Millisecond)
			s.settle("a", ack, ok)
		}, "after its lease must have ended"},
		"a lapsed lease is extended": {func(s *builder) {
			s.deliver(1, 0, "a")
			s.wait(1100 * time.Millisecond)
			s.settle("a", extend, ok)
		}, "after its lease must have ended"},
		"acknowledged twice": {func(s *builder) {
			s.deliver(1, 0, "a")
			s.settle("a", ack, ok)
			s.wait(time.Millisecond)
			s.settle("a", ack, ok)
		}, "after its lease must have ended"},
		"acknowledged after a nack": {func(s *builder) {
			s.deliver(1, 0, "a")
			s.settle("a", nack, ok)
			s.settle("a", ack, ok)
		}, "after its lease must have ended"},
		"a live lease is refused": {func(s *builder) {
			s.deliver(1, 0, "a")
			s.settle("a", extend, ok)
			s.wait(900 * time.Millisecond)
			s.settle("a", ack, refused)
		}, "before its lease could end"},
		"delivered again by the same process": {func(s *builder) {
			s.deliver(1, 0, "a")
			s.settle("a", ack, ok)
			s.wait(2 * time.Second)
			s.deliver(1, 0, "b")
		}, "delivered again at 2.006s by the same process"},
		"an old ack is undone": {func(s *builder) {
			s.deliver(1, 0, "a")
			s.settle("a", ack, ok)
			s.wait(300 * time.Millisecond)
			s.restart(false)
			s.deliver(1, 0, "b")
		}, "before the kill"},
		"windows do not add up over crashes": {func(s *builder) { // REC-17
			s.deliver(1, 0, "a")
			s.settle("a", ack, ok)
			s.wait(300 * time.Millisecond)
			s.restart(false)
			s.restart(false)
			s.deliver(1, 0, "b")
		}, "before the kill"},
		"a graceful stop undoes an ack": {func(s *builder) {
			s.deliver(1, 0, "a")
			s.settle("a", ack, ok)
			s.restart(true)
			s.deliver(1, 0, "b")
		}, "after a graceful stop"},
	} {
		s := newBuilder()
		c.build(s)
		f := s.h.check()
		l := s.h.linearize(s.clock)
		require.Zero(t, l.unknown, name)
		if c.want == "" {
			require.Empty(t, f.violations, name)
			require.Empty(t, l.illegal, name)
			continue
		}
		if !slices.Contains(beyondOneCopy, name) {
			require.NotEmpty(t, l.illegal, "porcupine passes: %s", name)
			require.Contains(t, string(l.page), "<html", name)
		}
		require.Len(t, f.violations, 1, "%s: %s", name, strings.Join(f.violations, "\n"))
		require.Contains(t, f.violations[0], c.want, name)
	}
}

// RTY-17 lets a handle outlast its process, but only a graceful stop, only in a tracked topic, and
// only while its lease lasts.
func TestHandleAfterARestart(t *testing.T) {
	for name, c := range map[string]struct {
		plain, killed bool
		meanwhile     func(*builder)
		legal         bool
	}{
		"saved":         {legal: true},
		"plain topic":   {plain: true},
		"killed":        {killed: true},
		"expired":       {meanwhile: func(s *builder) { s.wait(2 * time.Second) }},
		"a little late": {meanwhile: func(s *builder) { s.wait(s.h.visibility) }, legal: true},
		"nacked":        {meanwhile: func(s *builder) { s.settle("a", nack, ok) }},
		"leased again":  {meanwhile: func(s *builder) { s.deliver(1, 0, "b") }},
	} {
		s := newBuilder()
		s.deliver(1, 0, "a")
		if !c.plain {
			s.h.deliveries[0].count = 1
		}
		s.restart(!c.killed)
		if c.meanwhile != nil {
			c.meanwhile(s)
		}
		s.settle("a", ack, ok)
		require.Equal(t, c.legal, len(s.h.linearize(s.clock).illegal) == 0, name)
		if c.meanwhile == nil { // the rest is left to porcupine
			require.Equal(t, c.legal, len(s.h.check().violations) == 0, name)
		}
	}
}

// The text and HTML reports both list the violations.
func TestReport(t *testing.T) {
	s := newBuilder()
	s.produce(1, ok)
	s.deliver(1, 0, "a")
	s.settle("a", ack, ok)
	good := Report{}
	good.check(&s.h, s.clock)
	require.True(t, good.Passed())
	require.Contains(t, good.Text(), "1 copies linearizable")
	s.deliver(1, 0, "b")
	bad := Report{}
	bad.check(&s.h, s.clock)
	require.False(t, bad.Passed())
	require.Contains(t, bad.Text(), "by the same process")
	var page bytes.Buffer
	require.NoError(t, bad.HTML(&page))
	require.Contains(t, page.String(), "FAILED")
	require.Contains(t, page.String(), "INV-06: t/0 @0: history is not linearizable")
	require.NotContains(t, page.String(), "<iframe srcdoc=\"\"")
	require.False(t, (&Report{Undecided: 1}).Passed(), "an undecided check does not count as passed")
}

// A server that fails to start yields an error, not a verdict.
func TestRunWithoutServer(t *testing.T) {
	_, err := Run(t.Context(), Config{Binary: "false", Dir: t.TempDir()})
	require.ErrorContains(t, err, "the server did not start")
	_, err = Run(t.Context(), Config{Binary: "/nonexistent/narad", Dir: t.TempDir()})
	require.ErrorContains(t, err, "no such file")
}
