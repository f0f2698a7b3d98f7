package workload

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io/fs"
	"time"

	"narad/committer"
	"narad/engine"
	"narad/env/vfs"
	"narad/sim"
	"narad/sim/disk"
)

// This file contains scenarios about consumer state.

// stateBeyondLog simulates a log restored from a backup that is older than its consumer state. New
// messages must be delivered (REC-03, AVL-16).
func stateBeyondLog(s *stage) {
	for range 2 {
		s.put(0)
		s.ack(s.must("INV-02", 0))
	}
	beyond := int64(2 + s.run.w.Choose(100))
	s.node.check.Tampered(s.key(0))
	s.restart(func() { s.setOffset(0, binary.BigEndian.AppendUint64(nil, uint64(beyond))) })
	s.put(0)
	s.ack(s.must("AVL-16", 0))
}

// shortOffset checks that a truncated consumer.offset is treated as missing (COM-28, COM-32).
func shortOffset(s *stage) {
	for p := range s.spec.Partitions {
		s.put(p)
		s.stored(p, 1)
	}
	s.restart(func() {
		for p := range s.spec.Partitions {
			b := make([]byte, s.run.w.Choose(8))
			for i := range b {
				b[i] = byte(s.run.w.Choose(128))
			}
			s.setOffset(p, b)
		}
	})
	for p := range s.spec.Partitions {
		s.ack(s.must("COM-28", p))
	}
}

func (s *stage) setOffset(partition int, b []byte) {
	s.byHand(s.dir(partition), func(d vfs.Dir) error {
		return vfs.ReplaceFile(d, committer.OffsetFile, b)
	})
}

// wait returns a time after which every ack is durable.
func (s *stage) wait() time.Duration { return 2*s.run.plan.Interval + 5*time.Second }

// directoryGone checks that a missing partition directory is not recreated (COM-44, COM-45).
func directoryGone(s *stage) {
	h := s.moveAway()
	s.ack(h)
	s.run.e.Sleep(s.wait())
	if _, err := s.look(s.dir(0), "."); err == nil {
		s.run.fail("COM-44", "%s: the node recreated a partition directory that had been moved away",
			s.node.name)
	}
}

// directoryReplaced checks that a partition's acks are not written into a directory that replaced
// its own (COM-40).
func directoryReplaced(s *stage) {
	h := s.moveAway()
	s.byHand("data/topics/"+s.spec.Name, func(d vfs.Dir) error { return d.Mkdir("p00000") })
	s.ack(h)
	s.run.e.Sleep(s.wait())
	if _, err := s.look(s.dir(0), committer.AheadFile); err == nil {
		s.run.fail("COM-40", "%s: a partition's directory was replaced, and its acks were written to the new one",
			s.node.name)
	}
}

// moveAway consumes the first message of the topic and then moves the directory of its partition
// away.
func (s *stage) moveAway() held {
	s.put(0)
	h := s.must("INV-02", 0)
	s.node.check.Tampered(s.key(0))
	s.byHand("data", func(d vfs.Dir) error {
		return d.Rename("topics/"+s.spec.Name+"/p00000", "moved-away")
	})
	return h
}

// look reads a file from the node's disk. For "." it only checks that the directory exists.
func (s *stage) look(path, name string) ([]byte, error) {
	dir, err := disk.FS(s.node.m.Disk().Clone()).OpenRoot(path, false)
	if err != nil || name == "." {
		return nil, err
	}
	defer dir.Close()
	return vfs.ReadFile(dir, name, 1<<20)
}

// fileReplaced checks that an evicted consumer.ahead is only reopened if it is still the same file
// (COM-43).
func fileReplaced(s *stage) {
	s.run.plan.Files = 1
	s.restart(nil)
	for range 2 {
		s.put(0)
	}
	s.put(1)
	s.put(2)
	first, second := s.must("INV-02", 0), s.must("INV-02", 0)
	s.ack(first)
	s.run.e.Sleep(s.wait())
	for p := 1; p < 3; p++ { // other partitions take over its descriptor
		s.ack(s.must("INV-02", p))
		s.run.e.Sleep(s.wait())
	}
	before, err := s.look(s.dir(0), committer.AheadFile)
	if errors.Is(err, fs.ErrNotExist) {
		return
	}
	s.node.check.Tampered(s.key(0))
	s.byHand(s.dir(0), func(d vfs.Dir) error { return vfs.ReplaceFile(d, committer.AheadFile, before) })
	s.ack(second)
	s.run.e.Sleep(s.wait())
	if after, err := s.look(s.dir(0), committer.AheadFile); err != nil || !bytes.Equal(before, after) {
		s.run.fail("COM-43", "%s: consumer.ahead was replaced while it was not open, and the node wrote into the new one (%v)",
			s.node.name, err)
	}
}

// lateTicks slows a node down for over a minute, so that it must warn twice. The checker verifies
// the warnings (COM-52).
func lateTicks(s *stage) {
	l := calm()
	l.Write = sim.Range{Min: 150 * time.Millisecond, Max: 150 * time.Millisecond}
	l.Waits = 1_000_000
	s.node.m.SetLatency(l)
	for end := s.run.e.Now().Add(80 * time.Second); s.run.e.Now() < end; s.run.e.Sleep(6 * time.Second) {
		s.put(0)
		s.ack(s.must("INV-02", 0))
	}
}

// killedThenPowerLoss checks that acks left in the page cache by a killed process become durable
// within one interval of the restart, even without new acks.
func killedThenPowerLoss(s *stage) {
	for range 4 {
		p := s.run.w.Choose(s.spec.Partitions)
		s.put(p)
		acked := s.must("INV-02", p)
		s.ack(acked)
		s.run.e.Sleep(250 * time.Millisecond) // a tick has happened, a writeout perhaps not
		s.node.m.CrashProcess()
		if s.run.w.Choose(3) > 0 {
			s.bootOnce(p)
		} else {
			s.boot()
		}
		h, err := s.take(int32(p), 0)
		if !errors.Is(err, engine.ErrEmpty) { // no tick had happened before the kill
			if err == nil {
				s.ack(h)
			}
			continue
		}
		s.run.e.Sleep(s.wait())
		s.node.m.PowerLoss()
		s.boot()
		h, err = s.take(int32(p), 0)
		switch {
		case err != nil:
		// the message was stored a second time after the kill, and that copy was not visible yet
		case h.handle.Offset > acked.handle.Offset:
			s.ack(h)
		default:
			s.run.fail("Q-08", "%s: the ack of offset %d survived a kill but was lost in a power loss %v later",
				s.node.name, h.handle.Offset, s.wait())
		}
	}
}
