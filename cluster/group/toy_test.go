package group

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"slices"

	"narad/env/vfs"
	"narad/internal/transport/wire"
)

// toyEntry is a message, to which the leader gives an offset, or else the leader's count of acks.
type toyEntry struct {
	Message      []byte
	Offset, Acks int
}

func (m *toyEntry) Fields(c *wire.Codec) {
	wire.Bytes(c, &m.Message)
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
}

func (m *toyState) Fields(c *wire.Codec) {
	wire.Bytes(c, &m.Messages)
	wire.Bytes(c, &m.Last)
	wire.Int(c, &m.Acks)
}

// toy is a state machine shaped like a partition.
type toy struct {
	toyState
	m       *member
	dir     vfs.Dir
	group   int
	damaged bool
	trims   int

	l          *Leadership
	next, acks int // the leader's, ahead of the state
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

func (t *toy) Apply(entries []Entry) error {
	if t.m.broken {
		return errToy
	}
	if t.damaged {
		return ErrDamaged
	}
	r := t.m.r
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
		return t.Sync()
	}
	return nil
}

func (t *toy) Sync() error { return vfs.ReplaceFile(t.dir, t.file(), wire.Append(nil, &t.toyState)) }

// Fill drops the state first, as mending a corrupt file does, and then takes several requests.
func (t *toy) Fill(fetch func([]byte) ([]byte, error)) error {
	t.m.r.check(t.l == nil, "a leader is being filled")
	if t.m.broken {
		return errToy
	}
	t.toyState, t.damaged = toyState{}, false
	if err := t.Sync(); err != nil {
		return err
	}
	for range 2 {
		b, err := fetch(nil)
		if err != nil {
			return err
		}
		t.toyState = toyState{}
		if err := wire.Decode(b, &t.toyState); err != nil {
			return err
		}
		t.Messages = slices.Clone(t.Messages)
	}
	t.m.r.agree(t)
	return nil
}

func (t *toy) Serve([]byte) ([]byte, error) {
	if t.damaged {
		return nil, ErrDamaged
	}
	return wire.Append(nil, &t.toyState), nil
}

func (t *toy) Trim(fetch func([]byte) ([]byte, error)) error {
	t.m.r.check(t.l == nil, "a leader is being trimmed")
	_, err := fetch(nil)
	if err == nil {
		t.trims++
	}
	return err
}

func (t *toy) Verify() error { return nil }

func (t *toy) Quarantine() error { return nil }

func (t *toy) Discard(bool) error {
	t.m.r.check(t.l == nil, "a leader is being discarded")
	t.toyState, t.damaged = toyState{}, false
	if t.group >= testGroups {
		return nil
	}
	return t.Sync()
}

func (t *toy) Lead(l *Leadership) error {
	if t.damaged {
		return ErrDamaged
	}
	r := t.m.r
	r.check(t.l == nil, "Lead came twice")
	r.check(bytes.HasSuffix(t.Messages, t.Last), "%s leads with a state from two times", t.m.Name())
	term := [3]uint64{uint64(t.group), l.Lineage, l.Term}
	r.check(r.terms[term] == nil || r.terms[term] == t.m, "term %d has two leaders", l.Term)
	r.terms[term] = t.m
	t.l, t.next, t.acks = l, len(t.Messages)/messageSize, t.Acks
	return nil
}

func (t *toy) Tick() {
	if t.acks != t.Acks {
		_, _ = t.l.Propose(wire.Append(nil, &toyEntry{Acks: t.acks}))
	}
}

func (t *toy) Seal()         { t.Tick() }
func (t *toy) StepDown()     { t.l = nil }
func (t *toy) Awaited() bool { return t.group == 0 }

func (t *toy) Sequence(entry []byte) ([]byte, error) {
	t.m.r.check(t.l != nil, "Sequence was called on a follower")
	var x toyEntry
	if err := wire.Decode(entry, &x); err != nil {
		return nil, wire.Errorf(wire.Invalid, "not a toy entry")
	}
	if x.Message == nil {
		return entry, nil
	}
	if t.m.r.faulty && t.m.r.w.Chance(1, 20) {
		return nil, ErrRetry
	}
	x.Offset = t.next
	t.next++
	t.acks++
	return wire.Append(nil, &x), nil
}
