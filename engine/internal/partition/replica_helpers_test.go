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
	"narad/sim/enginetest"
)

// compact drops the log that the leader has synced, once that is all of it.
func compact(c *enginetest.Trio) {
	c.Sleep(2 * time.Second)
	c.Base = c.Leader.Synced
}

// drain acks the leader's messages, and returns their payloads.
func drain(c *enginetest.Trio, topic string) (payloads []string) {
	for {
		d, err := c.Leader.Consume(topic, 500*time.Millisecond)
		if errors.Is(err, engine.ErrEmpty) {
			return payloads
		}
		require.NoError(c.T, err)
		require.NoError(c.T, c.Leader.Ack(d))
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
func files(n *enginetest.Peer, topic string) (f replicaFiles) {
	n.Call(func(e *engine.Core) {
		t, err := e.Shared().Host().Topic(topic)
		require.NoError(n.T, err)
		p := t.Partitions()[0]
		require.NoError(n.T, p.Replica().Locked(func() error {
			log, _, err := p.Replica().Open()
			require.NoError(n.T, err, n.Name)
			f.oldest, f.end = log.Oldest(), log.HighWatermark()
			for offset := f.oldest; offset < f.end; offset++ {
				r, err := log.Read(offset)
				require.NoError(n.T, err)
				f.records = append(f.records, r)
			}
			return p.Replica().InDir(func(dir vfs.Dir) error {
				acks, report, err := committer.Recover(dir, p.Identity(), f.end)
				require.NoError(n.T, err)
				require.False(n.T, report.Clamped)
				f.acks = committer.State{Committed: acks.Committed, Ahead: acks.Ahead}
				f.ledger, _, err = ledger.Read(dir, p.Identity())
				require.NoError(n.T, err)
				require.LessOrEqual(n.T, f.ledger.Mark, f.end)
				for _, run := range f.ledger.Runs {
					_, err := ledger.ReadRun(dir, run, int(run.Count))
					require.NoError(n.T, err, n.Name)
				}
				files, err := dir.List()
				runs := slices.DeleteFunc(files, func(f vfs.Info) bool {
					_, isRun := ledger.ParseRunName(f.Name)
					return !isRun
				})
				require.Len(n.T, runs, len(f.ledger.Runs), "%s keeps runs that it does not need", n.Name)
				return err
			})
		}))
	})
	return f
}

// agree waits until all nodes have synced the log, requires that they have the same records and
// consumer state, and returns the leader's.
func agree(c *enginetest.Trio, topic string) replicaFiles {
	c.T.Helper()
	c.Sleep(time.Second)
	c.Await("all have synced", func() bool {
		return !slices.ContainsFunc(c.Nodes, func(n *enginetest.Peer) bool { return n.Synced < len(c.Log) || n.NeedsFill })
	})
	want := files(c.Leader, topic)
	for _, n := range c.Nodes {
		got := files(n, topic)
		require.Equal(c.T, want.end, got.end, n.Name)
		shared := want.end - max(want.oldest, got.oldest)
		for i := range int(shared) {
			require.Equal(c.T, want.records[len(want.records)-1-i], got.records[len(got.records)-1-i], n.Name)
		}
		require.Equal(c.T, want.acks, got.acks, n.Name)
		require.Equal(c.T, want.ledger, got.ledger, n.Name)
	}
	return want
}

// refuses requires that a node serves nothing of a topic.
func refuses(n *enginetest.Peer, topic string) {
	n.T.Helper()
	n.Call(func(e *engine.Core) {
		_, err := e.Replay(topic, 0, 0)
		require.ErrorIs(n.T, err, private.ErrElsewhere)
		_, err = e.Consume(&private.ConsumeRequest{Topic: topic})
		require.Error(n.T, err)
	})
}

// wipe replaces a node's disk with an empty one, and restarts it.
func wipe(n *enginetest.Peer) {
	n.Machine.PowerLoss()
	n.Machine.Wipe()
	n.Synced = 0
	n.Format()
	n.Up()
}

func send(n *enginetest.Peer, messages ...engine.Message) {
	n.T.Helper()
	n.Call(func(e *engine.Core) { require.NoError(n.T, e.ProduceBatch("t", messages)) })
}

// fillWith fills the first group from the leader. see gets each request, and may change its reply.
func fillWith(n *enginetest.Peer, see func(request entry.Entry, reply []byte)) (err error) {
	source := n.Trio.Leader
	n.Call(func(e *engine.Core) {
		err = e.Replica(1).Fill(func(request []byte) (reply []byte, err error) {
			n.On(source, func() { reply, err = source.Engine.Replica(1).Serve(request) })
			x, _ := entry.Parse(request)
			see(x, reply)
			return reply, err
		})
	})
	return err
}
