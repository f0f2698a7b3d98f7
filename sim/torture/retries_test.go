package torture

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/client"
)

// counted delivers message 0 from a tracked topic.
func (s *builder) counted(offset int64, handle string, count int) *delivery {
	s.deliver(0, offset, handle)
	d := &s.h.deliveries[len(s.h.deliveries)-1]
	d.count = count
	return d
}

// failed delivers and nacks a copy with the counts 1 to n, and waits out each backoff.
func (s *builder) failed(n int) {
	for i := range n {
		s.counted(0, "abcd"[i:i+1], i+1)
		s.settle("abcd"[i:i+1], nack, ok)
		s.wait(laterBackoff + 10*time.Millisecond)
	}
}

func (s *builder) acked(offset int64, handle string, count int) {
	s.counted(offset, handle, count)
	s.settle(handle, ack, ok)
}

// letter delivers and acks a dead letter.
func (s *builder) letter(offset int64, handle, reason string) {
	d := s.counted(offset, handle, 1)
	d.copy.topic, d.dead = DeadLetterTopic, &client.DeadLetter{Topic: "t", Reason: reason, Failures: maxDeliveries}
	s.settle(handle, ack, ok)
}

func (s *builder) redrive() {
	s.h.redrives = append(s.h.redrives, redriveOp{s.tick(), s.tick(), ok, 1})
}

func TestRetryChecks(t *testing.T) {
	const exhausted = "max_deliveries"
	for name, c := range map[string]struct {
		build func(*builder)
		want  string // text of the only expected violation, or "" for none
	}{
		"two failures":         {func(s *builder) { s.failed(2); s.acked(0, "x", 3) }, ""},
		"a dead letter":        {func(s *builder) { s.failed(3); s.letter(0, "x", exhausted) }, ""},
		"an early dead letter": {func(s *builder) { s.failed(2); s.letter(0, "x", exhausted) }, "the history has no such failures"},
		"nobody rejected it":   {func(s *builder) { s.failed(3); s.letter(0, "x", "rejected") }, "the history has no such failures"},
		"a fourth delivery":    {func(s *builder) { s.failed(3); s.acked(0, "x", 4) }, "above the limit"},
		"a count that jumps":   {func(s *builder) { s.failed(1); s.wait(time.Minute); s.acked(0, "x", 3) }, "cannot have failed"},
		"after a lost response": {func(s *builder) {
			s.failed(1)
			s.h.lostConsumes = []lostConsume{{"t", s.tick(), s.tick()}}
			s.wait(time.Second)
			s.acked(0, "x", 3)
		}, ""},
		"a restart counts": {func(s *builder) {
			s.counted(0, "a", 1)
			s.restart(true)
			s.wait(time.Minute)
			s.acked(0, "x", 2)
		}, "cannot have failed"},
		"a release":                {func(s *builder) { s.counted(0, "a", 1); s.settle("a", release, ok); s.acked(0, "x", 1) }, ""},
		"a release counts":         {func(s *builder) { s.counted(0, "a", 1); s.settle("a", release, ok); s.acked(0, "x", 2) }, "cannot have failed"},
		"an expiry does not count": {func(s *builder) { s.counted(0, "a", 1); s.wait(time.Second); s.acked(0, "x", 1) }, "at both"},
		"a kill undoes a new nack": {func(s *builder) {
			s.counted(0, "a", 1)
			s.settle("a", nack, ok)
			s.restart(false)
			s.acked(0, "x", 1)
		}, ""},
		"a kill undoes an old nack": {func(s *builder) { s.failed(1); s.restart(false); s.acked(0, "x", 1) }, "count 1 follows count 1"},
		"a rejection is ignored":    {func(s *builder) { s.counted(0, "a", 1); s.settle("a", reject, ok); s.acked(0, "x", 2) }, "rejected at"},
		"a duplicate":               {func(s *builder) { s.acked(0, "a", 1); s.acked(1, "b", 1) }, "RTY-12"},
		"two dead letters": {func(s *builder) {
			s.failed(3)
			s.letter(0, "x", exhausted)
			s.restart(true)
			s.letter(1, "y", exhausted)
		}, "has the dead letters"},
		"two dead letters and a kill": {func(s *builder) {
			s.failed(3)
			s.letter(0, "x", exhausted)
			s.restart(false)
			s.letter(1, "y", exhausted)
		}, ""},
		"a redrive":      {func(s *builder) { s.failed(3); s.redrive(); s.acked(1, "x", 1) }, ""},
		"redriven twice": {func(s *builder) { s.failed(3); s.redrive(); s.acked(1, "x", 1); s.acked(2, "y", 1) }, "acked 2 times"},
	} {
		s := newBuilder()
		s.h.sentAt, s.h.hasLimit, s.h.idempotent = []time.Duration{0}, map[string]bool{"t": true}, map[int]bool{0: true}
		c.build(s)
		requireViolation(t, s.h.check(), c.want, name)
	}
}

// A copy is delivered, its message is redriven and acked, and then the copy itself is acked. Only a
// fault that can have undone the copy's death explains that.
func TestRevivalNeedsAFaultOnItsPartition(t *testing.T) {
	for name, c := range map[string]struct {
		ended     verb
		effects   Effect
		partition int
		legal     bool
	}{
		"a restore":              {reject, Diverges | UndoesAcks, 0, true},
		"a restore elsewhere":    {reject, Diverges | UndoesAcks, 1, false},
		"a stop":                 {reject, EndsLeases | Unavailable, 0, false},
		"a copy that never died": {nack, Diverges | UndoesAcks, 0, false},
	} {
		s := newBuilder()
		s.h.sentAt, s.h.hasLimit = []time.Duration{0}, map[string]bool{"t": true}
		s.counted(0, "a", 1)
		s.settle("a", c.ended, ok)
		s.acked(1, "b", 1)
		fault := Fault{Cause: "fault", Effects: c.effects, Partitions: []Partition{{"t", c.partition}}, From: s.tick(), To: s.tick()}
		s.acked(0, "c", 1)
		s.h.evidence = &evidence{Evidence: Evidence{Faults: []Fault{fault}, Waived: func(string, string) {}}}
		checker := s.h.newChecker()
		checker.endsOnce(0, sorted(checker.byCopy))
		require.Equal(t, c.legal, len(checker.findings.violations) == 0, name)
	}
}

// REP-07: a failover in a replicated dead-letter topic explains one more letter than deaths.
func TestRepeatedLetterNeedsAFailover(t *testing.T) {
	const failover = EndsLeases | UndoesAcks | Deposes | Unavailable
	for name, c := range map[string]struct {
		letters, survivors int // survivors are further copies of the message, which did not die
		oneCopy            bool
		effects            Effect
		partition          int
		legal              bool
	}{
		"a failover":           {letters: 2, effects: failover, legal: true},
		"three letters":        {letters: 3, effects: failover},
		"a copy did not die":   {letters: 3, survivors: 1, effects: failover},
		"one copy":             {letters: 2, effects: failover, oneCopy: true},
		"no fault":             {letters: 2},
		"a handover":           {letters: 2, effects: EndsLeases | RepeatsForwards},
		"a failover elsewhere": {letters: 2, effects: failover, partition: 1},
	} {
		t.Run(name, func(t *testing.T) {
			s := newBuilder()
			s.h.sentAt, s.h.hasLimit = []time.Duration{0}, map[string]bool{"t": true}
			s.failed(maxDeliveries)
			sources := []copyID{{"t", 0, 0}}
			for i := range int64(c.survivors) {
				s.acked(1+i, "s", 1)
				sources = append(sources, copyID{"t", 0, 1 + i})
			}
			fault := Fault{
				Cause: "fault", Effects: c.effects, From: s.tick(), To: s.tick(),
				Partitions: []Partition{{DeadLetterTopic, c.partition}},
			}
			var letters []copyID
			for i := range int64(c.letters) {
				s.letter(i, "xyz"[i:i+1], "max_deliveries")
				letters = append(letters, copyID{DeadLetterTopic, 0, i})
			}
			s.h.evidence = &evidence{Evidence: Evidence{
				Faults: []Fault{fault}, Replicated: func(string) bool { return !c.oneCopy },
			}}
			checker := s.h.newChecker()
			checker.deadLetters(0, sources, letters)
			if v := checker.findings.violations; c.legal {
				require.Empty(t, v)
			} else {
				require.Len(t, v, 1)
				require.Contains(t, v[0], "has the dead letters")
			}
		})
	}
}

// REP-07: a lease that no client saw expires at a deposed leader, just after its successor has
// delivered the message with the old count.
func TestCountsOfTwoLeaders(t *testing.T) {
	const failover = EndsLeases | UndoesAcks
	for name, c := range map[string]struct {
		effects   Effect
		partition int
		unseen    time.Duration // the time that an unseen lease had to expire
		over      bool          // the fault ends between the two deliveries
		legal     bool
	}{
		"two leaders":           {effects: failover | Deposes, unseen: time.Second, legal: true},
		"one leader at a time":  {effects: failover, unseen: time.Second},
		"two leaders elsewhere": {effects: failover | Deposes, unseen: time.Second, partition: 1},
		"two leaders earlier":   {effects: failover | Deposes, unseen: time.Second, over: true},
		"no time for an expiry": {effects: failover | Deposes},
	} {
		t.Run(name, func(t *testing.T) {
			s := newBuilder()
			s.h.sentAt = []time.Duration{0}
			s.failed(1)
			s.wait(c.unseen)
			fault := Fault{
				Cause: "fault", Effects: c.effects, From: s.tick(),
				Partitions: []Partition{{"t", c.partition}},
			}
			s.counted(0, "x", 2)
			fault.To = s.tick()
			s.counted(0, "y", 3)
			if !c.over {
				fault.To = s.tick()
			}
			s.h.evidence = &evidence{Evidence: Evidence{Faults: []Fault{fault}}, realTime: true}
			checker := s.h.newChecker()
			checker.retries(checker.order)
			if v := checker.findings.violations; c.legal {
				require.Empty(t, v)
			} else {
				require.Len(t, v, 1)
				require.Contains(t, v[0], "cannot have failed")
			}
		})
	}
}
