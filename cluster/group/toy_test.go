package group

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"time"

	"narad/cluster/transport/wire"
	"narad/env/vfs"
	"narad/sim"
)

// toyEntry is a message, to which the leader gives an offset, or else the leader's count of acks.
type toyEntry struct {
	Message, Padding []byte
	Offset, Acks     int
}

func (m *toyEntry) Fields(c *wire.Codec) {
	wire.Bytes(c, &m.Message)
	wire.Bytes(c, &m.Padding)
	wire.Int(c, &m.Offset)
	wire.Int(c, &m.Acks)
}

const messageSize = 8

func message(id int) []byte { return binary.BigEndian.AppendUint32([]byte("msg:"), uint32(id)) }

// toyState has one part that replay leaves alone, and two that it takes back in time.
type toyState struct {
	Messages []byte
	Last     []byte // the message applied last
	Acks     int
	Partial  bool // a fill has dropped the state, and has not finished
}

func (m *toyState) Fields(c *wire.Codec) {
	wire.Bytes(c, &m.Messages)
	wire.Bytes(c, &m.Last)
	wire.Bool(c, &m.Partial)
	wire.Int(c, &m.Acks)
}

// toy is a state machine shaped like a partition.
type toy struct {
	toyState
	m        *member
	dir      vfs.Dir
	group    int
	damaged  bool
	trims    int
	expected []byte
	dirty    bool // the state has changed since it was stored

	l          *Leadership
	prepared   bool
	onStepDown func()
	hooks      map[string]func() // by method; each runs as its next call begins
	calls      map[string]int    // likewise
	next, acks int               // the leader's, ahead of the state
}

// atNext runs do in the next call of a method, which must be one that calls enter.
func (t *toy) atNext(method string, do func()) { t.hooks[method] = do }

func (t *toy) enter(method string) {
	t.calls[method]++
	if do := t.hooks[method]; do != nil {
		delete(t.hooks, method)
		do()
	}
}

// stumbles reports whether a call is the one that [member.untilFailure] counts down to.
func (t *toy) stumbles(method string) bool {
	m := t.m
	if t.group != 0 {
		return false
	}
	if m.untilFailure--; m.untilFailure == 0 {
		m.owed = method
	} else if m.owed == method {
		m.owed = ""
	}
	return m.untilFailure == 0
}

var errToy = errors.New("the toy is broken")

func (t *toy) file() string { return fmt.Sprint("toy", t.group) }

func (t *toy) load() error {
	b, err := vfs.ReadFile(t.dir, t.file(), 1<<20)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	return wire.Decode(b, &t.toyState)
}

// injectFault strikes one in n calls during a storm. It holds up the call or the whole process, so
// that the replica may be deposed or stopped meanwhile, or it crashes the machine now or soon.
// Otherwise it reports that the call should fail, if it can.
func (t *toy) injectFault(n int) (fails bool) {
	w := t.m.r.w
	if !t.m.r.faulty || t.group >= testGroups || !w.Chance(1, n) {
		return false
	}
	d := w.Duration(0, []time.Duration{tick, 3 * electionTimeout, 2 * stallTimeout}[w.Choose(3)])
	switch w.Choose(5) {
	case 0:
		t.m.Process().Env().Sleep(d)
	case 1:
		t.m.freeze(d)
	case 2:
		t.m.ArmCrash(sim.CrashKind(w.Choose(2)), 1+w.Choose(20))
	case 3:
		t.m.PowerLoss()
	default:
		return true
	}
	return false
}

// How seldom the frequent and the other methods meet a fault.
const (
	frequent = 300
	rare     = 10
)

func (t *toy) cannotWrite() bool { return t.m.broken || t.m.replicaFull[t.group] }

// checkDoubt is called wherever a partition would serve. It must not if the group got another
// leader while the process was frozen (G10).
func (t *toy) checkDoubt() {
	replaced := t.l.Term < t.m.slept[t.group]
	t.m.r.check(!replaced || t.l.InDoubt(), "%s serves term %d after a freeze", t.m.Name(), t.l.Term)
}

func (t *toy) ApplyRecords(entries []Entry) error {
	was := t.toyState
	err := t.Apply(entries)
	t.Acks = was.Acks
	if len(t.Messages) == len(was.Messages) {
		t.Last = was.Last
	}
	return err
}

func (t *toy) Apply(entries []Entry) error {
	t.enter("Apply")
	if t.injectFault(frequent) || t.cannotWrite() {
		return cmp.Or(t.m.cause, errToy)
	}
	if t.damaged {
		return ErrDamaged
	}
	r := t.m.r
	t.dirty = true
	for _, e := range entries {
		var x toyEntry
		r.check(wire.Decode(e.Data, &x) == nil, "an entry was altered")
		if x.Message == nil {
			t.Acks = x.Acks
			continue
		}
		at := x.Offset * messageSize
		r.check(at <= len(t.Messages), "%s has a hole before offset %d", t.m.Name(), x.Offset)
		if at == len(t.Messages) {
			t.Messages = append(t.Messages, x.Message...)
		}
		r.check(bytes.HasPrefix(t.Messages[min(at, len(t.Messages)):], x.Message), "an offset was given twice")
		t.Last = x.Message
	}
	r.agree(t)
	if r.w.Chance(1, 10) { // the page cache is written back when it likes
		return t.store()
	}
	return nil
}

func (t *toy) Sync() error {
	t.enter("Sync")
	if t.injectFault(frequent) || t.stumbles("Sync") {
		return errToy
	}
	return t.store()
}

func (t *toy) BeginSync() func() (bool, error) {
	return func() (bool, error) {
		if r := t.m.r; r.faulty && r.w.Chance(1, 2) {
			t.m.sleep(tick)
			return false, nil
		}
		return true, t.Sync()
	}
}

func (t *toy) store() error {
	err := vfs.ReplaceFile(t.dir, t.file(), wire.Append(nil, &t.toyState))
	t.dirty = t.dirty && err != nil
	return err
}

func (t *toy) empty(partial bool) error {
	t.toyState, t.damaged = toyState{Partial: partial}, false
	t.m.emptied[t.group] = t.m.r.w.Now()
	return t.store()
}

// Mend leaves all damage to a fill.
func (t *toy) Mend([]Fetch) error { return ErrDamaged }

func (t *toy) AcceptLoss() error {
	t.damaged, t.Partial, t.dirty = false, false, true
	return nil
}

// Fill drops the state first, as replacing a corrupt file does, and then takes several requests.
func (t *toy) Fill(fetch func([]byte) ([]byte, error)) error {
	t.enter("Fill")
	t.m.r.check(t.l == nil, "a leader is being filled")
	if t.cannotWrite() {
		return cmp.Or(t.m.cause, errToy)
	}
	if err := t.empty(true); err != nil {
		return err
	}
	for range 2 {
		if t.injectFault(rare) {
			return errToy
		}
		b, err := fetch(nil)
		if err != nil {
			return err
		}
		t.toyState, t.dirty = toyState{}, true
		if err := wire.Decode(b, &t.toyState); err != nil {
			return err
		}
		t.Messages = slices.Clone(t.Messages)
	}
	marked := t.m.node.groups[t.group].log.state.NeedsFill
	t.m.r.check(marked, "a restart during the fill would not repeat it (G5)")
	t.m.r.agree(t)
	return nil
}

func (t *toy) Serve([]byte) ([]byte, error) {
	t.enter("Serve")
	if t.injectFault(rare) {
		return nil, errToy
	}
	if t.damaged || t.Partial {
		return nil, ErrDamaged
	}
	return wire.Append(nil, &t.toyState), nil
}

func (t *toy) Trim(fetch func([]byte) ([]byte, error)) error {
	t.enter("Trim")
	t.m.r.check(t.l == nil, "a leader is being trimmed")
	if t.injectFault(rare) {
		return errToy
	}
	_, err := fetch(nil)
	if err == nil {
		t.trims++
		t.m.replicaFull[t.group] = false
	}
	return err
}

func (t *toy) Probe() error {
	t.enter("Probe")
	t.m.r.check(t.l == nil, "a leader is being probed")
	if t.m.onProbe != nil {
		t.m.onProbe(t)
	}
	if t.m.unreadable {
		return errToy
	}
	return nil
}

func (t *toy) Verify() (Loss, error) {
	t.enter("Verify")
	switch {
	case t.m.broken:
		return Loss{}, cmp.Or(t.m.cause, errToy)
	case t.damaged:
		return Loss{}, ErrDamaged
	}
	return Loss{}, nil
}

func (t *toy) SetAside() error {
	t.enter("SetAside")
	t.m.r.check(t.l == nil, "a leader is being set aside")
	if t.group >= testGroups {
		return nil
	}
	if t.injectFault(rare) || t.m.broken || t.stumbles("SetAside") {
		return errToy
	}
	t.m.quarantined[t.group] = slices.Concat(t.m.quarantined[t.group], t.Messages)
	t.m.replicaFull[t.group] = false
	return t.empty(false)
}

func (t *toy) RemoveAside() error {
	t.m.r.check(!t.dirty || t.m.node.full || vfs.IsNoSpace(t.m.node.groups[t.group].err),
		"the former state is removed before the new one is durable (G11)")
	if t.group < testGroups {
		t.m.quarantined[t.group] = nil
	}
	return nil
}

func (t *toy) Lead(l *Leadership) error {
	t.enter("Lead")
	if t.injectFault(rare) || t.m.cannotLead {
		return errToy
	}
	if t.damaged {
		return ErrDamaged
	}
	r := t.m.r
	r.check(t.l == nil, "Lead came twice")
	r.check(bytes.HasSuffix(t.Messages, t.Last), "%s leads with a state from two times", t.m.Name())
	term := [3]uint64{uint64(t.group), l.Lineage, l.Term}
	r.check(r.terms[term] == nil || r.terms[term] == t.m, "term %d has two leaders", l.Term)
	r.terms[term] = t.m
	r.lastTerm[t.group] = max(r.lastTerm[t.group], l.Term)
	t.l, t.next, t.acks = l, len(t.Messages)/messageSize, t.Acks
	t.checkDoubt()
	return nil
}

func (t *toy) Tick() {
	t.enter("Tick")
	t.checkDoubt()
	if t.acks != t.Acks {
		_, _ = t.l.Propose(wire.Append(nil, &toyEntry{Acks: t.acks}))
	}
}

func (t *toy) PrepareHandover() {
	t.prepared = true
	t.enter("PrepareHandover")
	t.injectFault(rare)
	t.Tick()
}

func (t *toy) StepDown() {
	known := t.m.node.Leader(t.group)
	t.m.r.check(!known.Live || known.Member != t.m.Name(), "%s claims to serve", t.m.Name())
	t.injectFault(rare)
	if t.onStepDown != nil {
		t.onStepDown()
	}
	t.l, t.prepared = nil, false
}

// Witness returns the last message.
func (t *toy) Witness() []byte {
	return slices.Clone(t.Messages[max(len(t.Messages)-messageSize, 0):])
}

func (t *toy) Expect(witness []byte) { t.expected = witness }

func (t *toy) Durable(uint64) bool { return true }

func (t *toy) Steps() uint64 { return 0 }

func (t *toy) Awaited() bool { return t.group == 0 }

func (t *toy) Sequence(entry []byte) ([]byte, error) {
	t.m.r.check(t.l != nil, "Sequence was called on a follower")
	t.checkDoubt()
	var x toyEntry
	if err := wire.Decode(entry, &x); err != nil {
		return nil, wire.Errorf(wire.Invalid, "not a toy entry")
	}
	if x.Message == nil {
		return entry, nil
	}
	r := t.m.r
	r.check(!t.prepared, "%s takes a message during a handover", t.m.Name())
	r.check(t.l.r.g.unfit() == nil, "%s takes a message although it is unfit (G7)", t.m.Name())
	r.check(t.l.r.g.log.state.Term >= t.l.Term, "%s has not stored its term (G2)", t.m.Name())
	r.check(!r.decided[string(x.Message)], "message %q was tried again", x.Message)
	if r.faulty && r.w.Chance(1, 20) {
		return nil, ErrRetry
	}
	r.decided[string(x.Message)] = true
	if r.faulty && r.w.Chance(1, 20) {
		return nil, errToy
	}
	x.Offset = t.next
	t.next++
	t.acks++
	return wire.Append(nil, &x), nil
}
