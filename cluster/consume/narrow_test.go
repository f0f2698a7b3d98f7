package consume_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"narad/cluster/node"
	"narad/engine"
	"narad/engine/private"
	"narad/inflight"
	"narad/sim"
)

// narrow stores n messages of 500 kB in partition 0, and then limits all links to 1 MB a second.
func (s *stage) narrow(n int) {
	for range n {
		s.b1.Produce("t", 0, strings.Repeat("x", 500_000))
	}
	s.Sleep(time.Second)
	s.World.Net().Configure(sim.NetConfig{BytesPerSecond: 1e6})
}

func TestLargeBatchesCrossANarrowLink(t *testing.T) {
	for name, r := range map[string]*private.ConsumeRequest{
		"probe": {}, "claim": {Wait: long}, "pinned": {Partition: engine.Pin(0)},
	} {
		run(t, 2, func(s *stage) {
			s.narrow(20)
			s.start(s.a1, &private.ConsumeRequest{Wait: r.Wait, Partition: r.Partition}, 100).gets(9)
			next := s.start(s.a1, &private.ConsumeRequest{Wait: r.Wait, Partition: r.Partition}, 100)
			next.wait()
			s.NoError(next.err, name)
			s.LessOrEqual(len(next.got), 2, "%s: a batch must not take long beside its leases", name)
		})
	}
}

func TestAcksOutlastALargeReply(t *testing.T) {
	run(t, 1, func(s *stage) {
		s.store(0, 2)
		ds := s.ask(s.a1, 0, 2).gets(2)
		s.narrow(9)
		large := s.ask(s.a1, 0, 100)
		s.Sleep(500 * time.Millisecond)
		s.a1.Do(func(n *node.Node) {
			handles := []inflight.Handle{ds[0].Handle, ds[1].Handle}
			s.NoError(errors.Join(n.AckBatch("t", handles, private.OpAck)...))
		})
		large.gets(9)
	})
}

func TestAckIsNotQueuedBehindCommits(t *testing.T) {
	run(t, 1, func(s *stage) {
		s.store(0, 1)
		d := s.ask(s.a1, 0, 1).gets(1)[0]
		s.narrow(0)
		batch := make([]engine.Message, 8)
		for i := range batch {
			batch[i].Payload = make([]byte, 500_000)
		}
		s.a1.Do(func(n *node.Node) { s.NoError(n.ProduceBatch("t", batch)) })
		s.Sleep(500 * time.Millisecond)
		s.Less(s.Took(func() { s.NoError(s.a1.Ack(d)) }), 100*time.Millisecond)
	})
}
