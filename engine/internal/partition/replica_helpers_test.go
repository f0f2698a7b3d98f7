package partition_test

import (
	"errors"
	"slices"
	"time"

	"github.com/stretchr/testify/require"

	"narad/committer"
	"narad/engine"
	"narad/engine/internal/entry"
	"narad/engine/ledger"
	"narad/engine/private"
	"narad/env/vfs"
	"narad/segment"
)

// compact drops the log that the leader has synced, once that is all of it.
func (c *trio) compact() {
	c.sleep(2 * time.Second)
	c.base = c.leader.synced
}

// drain acks the leader's messages, and returns their payloads.
func (c *trio) drain(topic string) (payloads []string) {
	for {
		d, err := c.leader.consume(topic, 500*time.Millisecond)
		if errors.Is(err, engine.ErrEmpty) {
			return payloads
		}
		require.NoError(c.t, err)
		require.NoError(c.t, c.leader.ack(d))
		payloads = append(payloads, string(d.Payload))
	}
}

// replicaFiles is what one node has on disk for a partition.
type replicaFiles struct {
	oldest, end int64
	records     []segment.Record
	acks        committer.State
	ledger      ledger.State
}

// files reads a topic's partition, and checks that its state names only what it has.
func (n *peer) files(topic string) (f replicaFiles) {
	n.call(func(e *core) {
		t, err := hostOf(e).Topic(topic)
		require.NoError(n.t, err)
		p := t.Partitions()[0]
		require.NoError(n.t, p.Replica().Locked(func() error {
			log, _, err := p.Replica().Open()
			require.NoError(n.t, err, n.name)
			f.oldest, f.end = log.Oldest(), log.HighWatermark()
			for offset := f.oldest; offset < f.end; offset++ {
				r, err := log.Read(offset)
				require.NoError(n.t, err)
				f.records = append(f.records, r)
			}
			return p.Replica().InDir(func(dir vfs.Dir) error {
				acks, report, err := committer.Recover(dir, p.Identity(), f.end)
				require.NoError(n.t, err)
				require.False(n.t, report.Clamped)
				f.acks = committer.State{Committed: acks.Committed, Ahead: acks.Ahead}
				f.ledger, _, err = ledger.Read(dir, p.Identity())
				require.NoError(n.t, err)
				require.LessOrEqual(n.t, f.ledger.Mark, f.end)
				for _, run := range f.ledger.Runs {
					_, err := ledger.ReadRun(dir, run, int(run.Count))
					require.NoError(n.t, err, n.name)
				}
				files, err := dir.List()
				runs := slices.DeleteFunc(files, func(f vfs.Info) bool {
					_, isRun := ledger.ParseRunName(f.Name)
					return !isRun
				})
				require.Len(n.t, runs, len(f.ledger.Runs), "%s keeps runs that it does not need", n.name)
				return err
			})
		}))
	})
	return f
}

// agree waits until all nodes have synced the log, requires that they have the same records and
// consumer state, and returns the leader's.
func (c *trio) agree(topic string) replicaFiles {
	c.t.Helper()
	c.sleep(time.Second)
	c.await("all have synced", func() bool {
		return !slices.ContainsFunc(c.nodes, func(n *peer) bool { return n.synced < len(c.log) || n.needsFill })
	})
	want := c.leader.files(topic)
	for _, n := range c.nodes {
		got := n.files(topic)
		require.Equal(c.t, want.end, got.end, n.name)
		shared := want.end - max(want.oldest, got.oldest)
		for i := range int(shared) {
			require.Equal(c.t, want.records[len(want.records)-1-i], got.records[len(got.records)-1-i], n.name)
		}
		require.Equal(c.t, want.acks, got.acks, n.name)
		require.Equal(c.t, want.ledger, got.ledger, n.name)
	}
	return want
}

// refuses requires that a node serves nothing of a topic.
func (n *peer) refuses(topic string) {
	n.t.Helper()
	n.call(func(e *core) {
		_, err := e.Replay(topic, 0, 0)
		require.ErrorIs(n.t, err, private.ErrElsewhere)
		_, err = e.Consume(&private.ConsumeRequest{Topic: topic})
		require.Error(n.t, err)
	})
}

// wipe replaces a node's disk with an empty one, and restarts it.
func (n *peer) wipe() {
	n.m.PowerLoss()
	n.m.Wipe()
	n.synced = 0
	n.format()
	n.up()
}

func (n *peer) send(messages ...engine.Message) {
	n.t.Helper()
	n.call(func(e *core) { require.NoError(n.t, e.ProduceBatch("t", messages)) })
}

// fillWith fills the first group from the leader. see gets each request, and may change its reply.
func (n *peer) fillWith(see func(request entry.Entry, reply []byte)) (err error) {
	source := n.c.leader
	n.call(func(e *core) {
		err = e.Replica(1).Fill(func(request []byte) (reply []byte, err error) {
			n.on(source, func() { reply, err = source.engine.Replica(1).Serve(request) })
			x, _ := entry.Parse(request)
			see(x, reply)
			return reply, err
		})
	})
	return err
}
