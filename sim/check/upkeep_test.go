package check

import (
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/committer"
	"narad/engine"
	"narad/engine/dispatch"
	"narad/engine/event"
	"narad/engine/private"
	"narad/env"
	"narad/env/vfs"
	"narad/inflight"
	"narad/segment"
	"narad/sim"
	"narad/sim/disk"
	"narad/wal"
)

var errBroken = errors.New("EIO")

func refusedCommit() engine.Event {
	return dispatch.DispatchFailed{Key: key, Err: &segment.PoisonedError{Cause: errBroken}}
}

// windowed primes the test partition and writes a window at time 0.
func windowed() []engine.Event {
	return []engine.Event{
		stored(5), open(-1), event.ConsumerSnapshot{Key: key, State: inflight.State{Committed: -1}},
		consumer(committer.Primed{Key: ckey, Anchor: 1}), consumer(committer.WindowWritten{Key: ckey, Committed: -1}),
	}
}

// aDirectory creates the test partition's directory, with durable bounds starting at oldest, or no
// bounds for -1.
func aDirectory(t *testing.T, n *Node, oldest int64) (path string) {
	root, err := disk.FS(n.Machine.Disk()).OpenRoot(dataDir, true)
	require.NoError(t, err)
	for _, name := range []string{"topics", "topics/t", "topics/t/p00000"} {
		require.NoError(t, root.Mkdir(name))
		dir, err := root.OpenDir(name)
		require.NoError(t, err)
		if name == "topics/t/p00000" && oldest >= 0 {
			file, err := dir.Create(segment.BoundsFile)
			require.NoError(t, err)
			cell := make([]byte, segment.BoundsCellSize)
			segment.PutBounds(cell, segment.Bounds{Oldest: oldest, End: 100})
			_, err = file.WriteAt(cell, segment.BoundsCellAt)
			require.NoError(t, err)
			require.NoError(t, file.Sync())
			require.NoError(t, file.Close())
			require.NoError(t, dir.Sync())
		}
		require.NoError(t, dir.Close())
	}
	for _, name := range []string{"topics/t", "topics", "."} {
		if dir, err := root.OpenDir(name); err == nil {
			require.NoError(t, dir.Sync())
			require.NoError(t, dir.Close())
		}
	}
	require.NoError(t, root.Sync())
	require.NoError(t, root.Close())
	return topicsPath + "/t/p00000/"
}

// aFile creates a file in the test partition's directory.
func aFile(t *testing.T, n *Node, name string, contents []byte) {
	dir := aDirectory(t, n, -1)
	root, err := disk.FS(n.Machine.Disk()).OpenRoot(dir[:len(dir)-1], false)
	require.NoError(t, err)
	require.NoError(t, vfs.ReplaceFile(root, name, contents))
}

// aNextDirectory creates the directory of the topic's successor under its temporary name.
func aNextDirectory(t *testing.T, n *Node) vfs.Dir {
	root, err := disk.FS(n.Machine.Disk()).OpenRoot(dataDir, true)
	require.NoError(t, err)
	for _, name := range []string{"topics", "topics/t.next-second", "topics/t.next-second/p00000"} {
		require.NoError(t, root.Mkdir(name))
	}
	return root
}

// describing returns a describe function that always returns v.
func describing(v private.TopicView) func(string) (private.TopicView, error) {
	return func(string) (private.TopicView, error) { return v, nil }
}

// The engine must repair, clean up and free resources promptly. Each of these checks can fail.
func TestUpkeepViolations(t *testing.T) {
	type see = func(...engine.Event)
	for name, c := range map[string]struct {
		invariant string
		feed      func(w *sim.World, n *Node, see see)
	}{
		// LOG-25
		"a failed log is not reopened for a commit": {"INV-04", func(_ *sim.World, _ *Node, see see) {
			see(logged(segment.Recovered{}), logged(segment.Poisoned{}), dispatch.DispatchFailed{Key: key, Err: errBroken}, refusedCommit())
		}},
		"nor for retention": {"INV-04", func(_ *sim.World, _ *Node, see see) { // LOG-25
			failed := event.RetentionFailed{Key: key, Err: &segment.PoisonedError{Cause: errBroken}}
			see(logged(segment.Recovered{}), logged(segment.Poisoned{}), failed, failed)
		}},
		"a log is opened twice": {"LOG-25", func(_ *sim.World, _ *Node, see see) {
			see(logged(segment.Recovered{}), logged(segment.Recovered{}))
		}},
		//
		"a record is older than the one before it": {"INV-29", func(_ *sim.World, _ *Node, see see) {
			see(logged(segment.Committed{Next: 1, StampMs: 100}), logged(segment.Committed{Base: 1, Next: 2, StampMs: 99}))
		}},
		//
		"even after the log was reopened": {"INV-29", func(_ *sim.World, _ *Node, see see) {
			see(logged(segment.Committed{Next: 1, StampMs: 100}), logged(segment.Closed{Next: 1}), logged(segment.Recovered{Next: 1}),
				logged(segment.Committed{Base: 1, Next: 2, StampMs: 99}))
		}},
		// RET-04
		"a segment is removed before the new oldest offset is durable": {"RET-04", func(_ *sim.World, n *Node, _ see) {
			n.Unlinked(aDirectory(t, n, 7) + "00000000000000000007.log")
		}},
		"more descriptors than may be": {"INV-32", func(w *sim.World, n *Node, _ see) { // COM-33
			aDirectory(t, n, -1)
			root, err := disk.FS(n.Machine.Disk()).OpenRoot(dataDir, false)
			require.NoError(t, err)
			n.Files = 1
			for _, name := range []string{"topics/t", "topics/t/p00000"} {
				dir, err := root.OpenDir(name)
				require.NoError(t, err)
				_, err = dir.Create(committer.AheadFile)
				require.NoError(t, err)
			}
			n.Quiet(w.Now())
		}},
		"a stop leaves a directory open": {"INV-32", func(_ *sim.World, n *Node, _ see) {
			_, err := disk.FS(n.Machine.Disk()).OpenRoot(dataDir, true)
			require.NoError(t, err)
			n.Closing()
			n.Stopped()
		}},
		"a failed writeout is not retried": {"COM-16", func(_ *sim.World, _ *Node, see see) {
			see(windowed()...)
			see(consumer(committer.WrittenOut{Key: ckey, Err: errBroken}), consumer(committer.TickDone{}), consumer(committer.TickDone{}))
		}},
		"a window waits for longer than an interval": {"COM-05", func(_ *sim.World, _ *Node, see see) {
			see(windowed()...)
			see(consumer(committer.TickDone{Start: env.Instant(time.Second)}))
		}},
		"a failed stop counts as graceful": {"REC-07", func(_ *sim.World, n *Node, see see) {
			n.Closing()
			see(consumer(committer.Closed{Err: errBroken}))
			n.Crashed(sim.ProcessCrash, disk.Report{})
			n.Listen()(event.Opened{Clean: true})
		}},
		"a failed removal is not retried": {"INV-32", func(w *sim.World, n *Node, see see) {
			n.IsInjected = func(error) bool { return true }
			see(found, event.Opened{}, event.TidyFailed{Name: "t.stale-1", Err: errBroken})
			w.Env().Sleep(900 * time.Millisecond)
			n.Quiet(w.Now()) // not yet
			w.Env().Sleep(200 * time.Millisecond)
			require.True(t, n.serving)
			n.Quiet(w.Now())
		}},
		// COM-36
		"an incomplete window counts as written": {"INV-11", func(_ *sim.World, n *Node, see see) {
			see(found, event.Opened{}, stored(5), open(-1), leased(0, 1), leased(1, 2), event.Acked{Key: key, Offset: 1, Nonce: spread(2), Committed: -1})
			see(event.ConsumerSnapshot{Key: key, State: inflight.State{Committed: -1, Ahead: []int64{1}}}, consumer(committer.Primed{Key: ckey, Anchor: 1}))
			see(consumer(committer.WindowWritten{Key: ckey, Committed: -1, Ahead: 1}))
			n.MatchesDisk(describing(private.TopicView{Partitions: []private.PartitionView{{Written: true}}}))
		}},
		"a window that was not written counts as written": {"INV-11", func(_ *sim.World, n *Node, see see) {
			see(found, event.Opened{}, stored(5), open(-1))
			see(ackedFirst(1)...)
			see(event.ConsumerSnapshot{Key: key, State: inflight.State{Committed: 0}}, consumer(committer.Primed{Key: ckey, Anchor: 1}))
			see(consumer(committer.WindowWritten{Key: ckey, Err: errBroken}))
			n.MatchesDisk(describing(private.TopicView{Partitions: []private.PartitionView{{Written: true}}}))
		}},
		"a window is not in its file": {"INV-12", func(_ *sim.World, n *Node, see see) {
			aFile(t, n, committer.AheadFile, make([]byte, 2*aheadSlot))
			see(windowed()...)
		}},
		// COM-29
		"consumer.offset disagrees": {"INV-14", func(_ *sim.World, n *Node, see see) {
			aFile(t, n, committer.OffsetFile, make([]byte, 8))
			see(consumer(committer.OffsetFileWritten{Key: ckey, Frontier: -1}))
		}},
		"a purged topic is placed but reported as unplaced": {"INV-31", func(_ *sim.World, n *Node, see see) {
			n.IsInjected = func(error) bool { return true }
			see(found, event.Opened{}, event.TopicPurged{Topic: again()})
			root := aNextDirectory(t, n)
			see(event.RetireFailed{Name: "t", Err: errBroken})
			n.MatchesDisk(describing(private.TopicView{Topic: again()})) // not yet
			require.NoError(t, root.Rename("topics/t.next-second", "topics/t"))
			n.MatchesDisk(describing(private.TopicView{Topic: again()}))
		}},
		"a failed directory move is not retried": {"INV-41", func(w *sim.World, n *Node, see see) {
			n.IsInjected = func(error) bool { return true }
			see(found, event.Opened{}, event.TopicPurged{Topic: again()}, event.RetireFailed{Name: "t", Err: errBroken})
			w.Env().Sleep(900 * time.Millisecond)
			n.MatchesDisk(describing(private.TopicView{Topic: again()})) // not yet
			w.Env().Sleep(200 * time.Millisecond)
			n.MatchesDisk(describing(private.TopicView{Topic: again()}))
		}},
		// WAL-27
		"a commit that failed once waits too long": {"INV-41", func(w *sim.World, n *Node, see see) {
			see(found, event.Opened{}, dispatch.DispatchFailed{Key: key}, dispatch.Dispatched{Key: key, Seq: 1}, dispatch.DispatchFailed{Key: key})
			w.Env().Sleep(60 * time.Millisecond)
			n.Quiet(w.Now())
		}},
	} {
		t.Run(name, func(t *testing.T) { notices(t, c.invariant, c.feed) })
	}
}

// A commit in progress when its topic is removed fails and its records are discarded, so neither it
// nor earlier failed commits are retried (WAL-27). The failure may be reported on either side of
// the removal.
func TestFailureForDeletedTopic(t *testing.T) {
	failed, purged := dispatch.DispatchFailed{Key: key}, event.TopicPurged{Topic: again()}
	for name, events := range map[string][]engine.Event{"after": {purged, failed}, "before": {failed, purged}, "both": {failed, purged, failed}} {
		t.Run(name, func(t *testing.T) {
			require.NoError(t, watched(t, func(w *sim.World, n *Node, see func(...engine.Event)) {
				see(found, event.Opened{})
				see(events...)
				see(event.DirMarkedStale{Name: "t"}, event.LeaseTableDropped{Key: key, Why: event.DropRetired}, consumer(committer.Forgotten{Key: ckey}))
				w.Env().Sleep(200 * time.Millisecond)
				n.Quiet(w.Now())
			}))
		})
	}
}

// These events resemble the violations above but are legal.
func TestUpkeepIsAllowed(t *testing.T) {
	require.NoError(t, watched(t, func(w *sim.World, n *Node, see func(...engine.Event)) {
		see(found, event.Opened{})
		// A log that fails after every open.
		for range 2 {
			see(logged(segment.Recovered{}), logged(segment.Poisoned{}), dispatch.DispatchFailed{Key: key, Err: errBroken}, logged(segment.Closed{}))
		}
		// A second consecutive failure may back off for longer than the first.
		w.Env().Sleep(60 * time.Millisecond)
		n.Quiet(w.Now())
		// A stopped clock, and a log that lost all its timestamped records.
		see(logged(segment.Recovered{}), logged(segment.Committed{Next: 5, StampMs: 100}), logged(segment.Committed{Base: 5, Next: 6, StampMs: 100}))
		see(logged(segment.Closed{Next: 6}))
		see(logged(segment.Recovered{Oldest: 6, Next: 6}), logged(segment.Committed{Base: 6, Next: 7, StampMs: 50}))
		// Removing segments below the bounds, and other files.
		dir := aDirectory(t, n, 7)
		for _, name := range []string{"00000000000000000003.log", "00000000000000000007.log.tmp", "00000000000000000007.idx", "bounds"} {
			n.Unlinked(dir + name)
		}
		n.Unlinked(topicsPath + "/t.stale-1/p00000/00000000000000000007.log")
	}))
	// The engine's view matches the disk.
	require.NoError(t, watched(t, func(_ *sim.World, n *Node, see func(...engine.Event)) {
		n.IsInjected = func(error) bool { return true }
		see(found, event.Opened{})
		see(windowed()...)
		see(event.ConsumerSnapshot{Key: key, State: inflight.State{Committed: -1}}, consumer(committer.WindowWritten{Key: ckey, Committed: -1, Err: errBroken}))
		// The previous window holds the same state.
		n.MatchesDisk(describing(private.TopicView{Partitions: []private.PartitionView{{Written: true}}}))
		see(ackedFirst(1)...)
		see(event.ConsumerSnapshot{Key: key, State: inflight.State{Committed: 0}}, consumer(committer.WindowWritten{Key: ckey, Err: errBroken}))
		n.MatchesDisk(describing(private.TopicView{Partitions: []private.PartitionView{{}}}))
		see(event.TopicPurged{Topic: again()})
		root := aNextDirectory(t, n)
		see(event.RetireFailed{Name: "t", Err: errBroken})
		require.NoError(t, root.Rename("topics/t.next-second", "topics/t"))
		see(event.TidyFailed{Name: "t", Err: errBroken}) // the sync that followed it failed
		n.MatchesDisk(describing(private.TopicView{Topic: again()}))
		n.MatchesDisk(describing(private.TopicView{Topic: again(), Placed: true}))
		require.Empty(t, n.expected.state.unplaced)
	}))
	require.NoError(t, watched(t, func(_ *sim.World, n *Node, see func(...engine.Event)) {
		aDirectory(t, n, -1)
		n.Closing()
		n.Stopped()
	}))
	require.NoError(t, watched(t, func(_ *sim.World, n *Node, see func(...engine.Event)) {
		// Without bounds, the start of the log is unknown.
		n.Unlinked(aDirectory(t, n, -1) + "00000000000000000007.log")
		see(windowed()...)
		see(consumer(committer.WrittenOut{Key: ckey, Err: errBroken}), consumer(committer.TickDone{}), consumer(committer.WrittenOut{Key: ckey, Err: errBroken}))
		// That writeout was attempted during the tick.
		see(consumer(committer.TickDone{Start: env.Instant(2 * time.Second)}))
	}))
}

// A partition is in use until its owner notices that the last lease has expired, which may be
// long after the last request.
func TestUsedUntilItsLeaseExpired(t *testing.T) {
	require.NoError(t, watched(t, func(w *sim.World, n *Node, see func(...engine.Event)) {
		see(found, event.Opened{}, stored(5), open(-1), leased(0, 1))
		w.Env().Sleep(2 * time.Minute)
		n.Idle(0, time.Second) // a lease keeps it open
		see(event.LeasesExpired{Key: key, Count: 1, At: w.Now()})
		n.Idle(0, time.Second)
	}))
	notices(t, "INV-32", func(w *sim.World, n *Node, see func(...engine.Event)) {
		see(found, event.Opened{}, stored(5), open(-1), leased(0, 1))
		w.Env().Sleep(2 * time.Minute)
		see(event.LeasesExpired{Key: key, Count: 1, At: w.Now()})
		w.Env().Sleep(2 * time.Minute)
		n.Idle(0, time.Second)
	})
}

// A response is checked against the process that sent it, even if the next process has started.
func TestLatchedInRespondingProcess(t *testing.T) {
	require.NoError(t, watched(t, func(_ *sim.World, n *Node, see func(...engine.Event)) {
		healthy := n.ProcessNumber()
		require.False(t, n.LatchedIn(healthy))
		n.Crashed(sim.ProcessCrash, disk.Report{})
		n.Listen()(log(wal.Failed{Err: errBroken}))
		failed := n.ProcessNumber()
		require.True(t, n.Latched())
		n.Crashed(sim.ProcessCrash, disk.Report{})
		n.Listen()
		require.False(t, n.Latched(), "the successor's log is reopened")
		require.True(t, n.LatchedIn(failed))
		require.False(t, n.LatchedIn(n.ProcessNumber()))
	}))
}
