package inflight

import (
	"encoding/binary"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/env"
	"narad/internal/base"
	"narad/internal/testutil/testsize"
)

// TestEverySequence checks every bounded sequence of operations on three offsets against the model.
// The operations are: reserve; ack, nack, extend, release and skip with every handle ever issued,
// including stale ones; forged acks; expire; advancing half a visibility timeout; every jump; and
// querying the next expiry. Sequences that reach the same state, including heap order, are extended
// only once.
//
// INF-02 INF-12 INF-13 INF-14 INF-15 INF-16 INF-17 INF-18 INF-25 INF-33 INF-35 INF-40 INV-05 INV-06
// INV-07
func TestEverySequence(t *testing.T) {
	depth := testsize.Pick(5, 6, 8, 10)
	fresh, states := State{Committed: -1}, 0
	for _, c := range []struct {
		name            string
		inFlight, ahead int
		state           State
	}{
		{"wide caps", 9, 9, fresh},
		{"one in flight", 1, 9, fresh},
		{"two in flight, one ahead", 2, 1, fresh},
		{"one ahead", 9, 1, fresh},
		{"restored ahead of a gap", 9, 1, State{Committed: -1, Ahead: []int64{1}}},
		{"restored and contiguous", 9, 9, State{Committed: -1, Ahead: []int64{0, 2}}},
	} {
		t.Run(c.name, func(t *testing.T) {
			o := Options{Visibility: 2, MaxInFlight: c.inFlight, MaxAckedAhead: c.ahead}
			x := explorer{t: t, seen: map[string]int{}}
			root := newPair(o, c.state, 3)
			require.NoError(t, root.compare())
			x.explore(root, depth, nil)
			t.Logf("%d operations over %d states, sequences up to %d", x.applied, len(x.seen), depth)
			states += len(x.seen)
		})
	}
	if testsize.AtLeast(testsize.Long) {
		require.Greater(t, states, 5000, "the exploration ended early")
	}
}

type explorer struct {
	t       *testing.T
	seen    map[string]int // fingerprint → steps left when it was explored
	applied int
}

func (x *explorer) explore(p *pair, left int, path []op) {
	key := p.fingerprint()
	if done, ok := x.seen[key]; ok && done >= left {
		return
	}
	x.seen[key] = left
	if left == 0 {
		return
	}
	for _, o := range p.options() {
		q := p.clone()
		x.applied++
		if err := q.apply(o); err != nil {
			x.t.Fatalf("%v then %v: %v", path, o, err)
		}
		x.explore(q, left-1, append(path[:len(path):len(path)], o))
	}
}

func (p *pair) options() []op {
	ops := []op{{kind: opReserve}, {kind: opExpire}, {kind: opStep, n: 1}}
	for to := int64(1); to <= p.hw; to++ {
		ops = append(ops, op{kind: opJump, n: to})
	}
	for _, l := range p.handles {
		for _, kind := range []opKind{opAck, opNack, opExtend, opRelease, opSkip} {
			ops = append(ops, op{kind: kind, offset: l.Offset, nonce: l.Nonce})
		}
	}
	if len(p.handles) > 0 {
		l := p.handles[len(p.handles)-1]
		ops = append(ops, op{kind: opAck, offset: l.Offset, nonce: l.Nonce ^ 1}, op{kind: opAck, offset: l.Offset + 1, nonce: l.Nonce})
	}
	return ops
}

func (p *pair) clone() *pair {
	c := *p
	s := *p.table
	s.leases.slots = slices.Clone(s.leases.slots)
	s.deadlines.entries = slices.Clone(s.deadlines.entries)
	for _, b := range []*bits{&s.acked, &s.skipped, &s.returned} {
		b.words, b.summary = slices.Clone(b.words), slices.Clone(b.summary)
	}
	if s.nonces == nil {
		s.nonces = env.NewStream(s.opts.Seed)
	}
	// Sharing is safe: nonces differ between branches, and the fingerprint normalizes them.
	p.table.nonces = s.nonces
	c.table, c.model, c.handles = &s, p.model.clone(), slices.Clone(p.handles)
	c.nonces = map[base.Nonce]bool{}
	for _, l := range c.handles {
		c.nonces[l.Nonce] = true
	}
	return &c
}

// fingerprint describes the full state of the table and the model, with nonces replaced by handle
// indexes and instants relative to now.
func (p *pair) fingerprint() string {
	var b []byte
	add := func(numbers ...int64) {
		for _, n := range numbers {
			b = binary.AppendVarint(b, n)
		}
	}
	ordinal := func(nonce base.Nonce) int64 {
		return int64(slices.IndexFunc(p.handles, func(l Lease) bool { return l.Nonce == nonce }))
	}
	s := p.table
	add(s.committed, s.next, p.highest, int64(len(p.handles)))
	for _, set := range []*bits{&s.acked, &s.skipped, &s.returned} {
		members := set.appendTo(nil)
		add(int64(len(members)))
		add(members...)
	}
	var deadlines []Lease
	for _, d := range s.deadlines.entries {
		deadlines = append(deadlines, leaseOf(d))
	}
	for _, entries := range [][]Lease{s.leases.appendTo(nil), deadlines} {
		add(int64(len(entries)))
		for _, l := range entries {
			add(l.Offset, ordinal(l.Nonce), int64(l.Expiry-p.now))
		}
	}
	for _, l := range p.handles {
		add(l.Offset)
	}
	return string(b)
}
