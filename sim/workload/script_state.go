package workload

import (
	"errors"
	"time"

	"narad/committer"
	"narad/engine"
	"narad/env/vfs"
	"narad/sim/model"
)

// This file has the scripts about consumer state: the files in which a partition saves its acks.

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
		s.ack(s.must("INV-36", p))
	}
}

func (s *stage) setOffset(partition int, b []byte) {
	s.byHand(s.dir(partition), func(d vfs.Dir) error {
		return vfs.ReplaceFile(d, committer.OffsetFile, b)
	})
}

// wait returns a time after which every ack is durable.
func (s *stage) wait() time.Duration { return 2*s.run.plan.Interval + 5*time.Second }

// killedThenPowerLoss checks that acks left in the page cache by a killed process become durable
// within one interval of the restart, even without new acks.
func killedThenPowerLoss(s *stage) {
	for range 4 {
		p := s.run.w.Choose(s.spec.Partitions)
		s.put(p)
		acked := s.must("INV-02", p)
		s.ack(acked)
		s.run.e.Sleep(250 * time.Millisecond) // probably written, but perhaps not yet synced
		s.node.m.CrashProcess()
		if s.run.w.Choose(3) > 0 {
			s.bootOnce(p)
		} else {
			s.boot()
		}

		h, err := s.take(int32(p), 0)
		if !errors.Is(err, engine.ErrEmpty) { // the ack had not been written before the kill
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
		case err != nil: // nothing was redelivered
		case h.handle.Offset > acked.handle.Offset:
			// The message was stored again after the kill, and that copy was not visible yet.
			s.ack(h)
		default:
			s.run.fail("INV-09", "%s: the ack of offset %d survived a kill but was lost in a power loss %v later",
				s.node, model.Offset(h.handle.Offset), s.wait())
		}
	}
}
