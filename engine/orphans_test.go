package engine_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/engine/event"
	"narad/engine/private"
	"narad/engine/topicdir"
	"narad/env"
	"narad/env/vfs"
	"narad/internal/metastore"
	"narad/internal/testutil/testsize"
	"narad/sim"
	"narad/sim/enginetest"
)

// copyDir copies the files of a directory without subdirectories.
func copyDir(t *testing.T, from, to string) {
	require.NoError(t, os.RemoveAll(to))
	require.NoError(t, os.CopyFS(to, os.DirFS(from)))
}

// openRecording opens a real data directory and collects the engine's events.
func openRecording(t *testing.T, dir string, events *[]engine.Event) *engine.Core {
	e, err := engine.OpenCore(dir, engine.Options{Listener: func(v engine.Event) {
		if k, ok := v.(event.DirectoryKept); ok && strings.HasPrefix(k.Path, topicdir.Name) {
			*events = append(*events, k)
		}
	}})
	require.NoError(t, err)
	return e
}

// A rolled-back metastore causes no topic to be removed. Directories that may hold messages are
// quarantined, and restored when the newer metastore returns. This includes messages that are still
// in the WAL.
func TestOlderMetastoreQuarantinesTopics(t *testing.T) {
	for _, dispatched := range []bool{true, false} {
		t.Run(fmt.Sprint("dispatched ", dispatched), func(t *testing.T) {
			dir, old, newer := t.TempDir(), filepath.Join(t.TempDir(), "old"), filepath.Join(t.TempDir(), "new")
			meta := filepath.Join(dir, engine.MetastoreDirName)
			e := enginetest.OpenReal(t, dir)
			_, err := e.CreateTopic(engine.TopicSpec{Name: "a"})
			require.NoError(t, err)
			require.NoError(t, e.Close())
			copyDir(t, meta, old)

			e = enginetest.OpenReal(t, dir)
			info, err := e.CreateTopic(engine.TopicSpec{Name: "orders", Partitions: 1})
			require.NoError(t, err)
			if !dispatched {
				e.Dispatcher().Stop()
			}
			require.NoError(t, e.Produce(engine.Message{Topic: "orders", Partition: engine.Pin(0), Payload: []byte("one")}))
			if dispatched {
				require.Eventually(t, func() bool {
					d, err := e.Consume(&private.ConsumeRequest{Topic: "orders", Wait: time.Second})
					return err == nil && e.Nack("orders", d.Handle) == nil
				}, time.Minute, time.Millisecond)
				require.NoError(t, e.Close())
			} else {
				require.NoError(t, errors.Join(e.WAL().Close(), e.Committer().Close(), e.CloseMetastore(), e.CloseRoot()))
			}
			copyDir(t, meta, newer)
			copyDir(t, old, meta)
			os.Remove(filepath.Join(dir, "clean")) // as the error advises

			var reported []engine.Event
			kept := filepath.Join(dir, "topics", "orders.kept-"+string(info.ID))
			for range 2 { // reported at every startup
				e = openRecording(t, dir, &reported)
				_, err = e.Topic("orders")
				require.ErrorIs(t, err, engine.ErrTopicNotFound)
				time.Sleep(10 * time.Millisecond)
				require.DirExists(t, kept)
				require.NoError(t, e.Close())
			}
			require.Len(t, reported, 2)
			require.Equal(t, "topics/orders.kept-"+string(info.ID), reported[1].(event.DirectoryKept).Path)

			os.Remove(filepath.Join(dir, "clean"))
			copyDir(t, newer, meta)
			e = enginetest.OpenReal(t, dir)
			d, err := e.Consume(&private.ConsumeRequest{Topic: "orders", Wait: 30 * time.Second})
			require.NoError(t, err)
			require.Equal(t, "one", string(d.Payload))
			require.NoDirExists(t, kept)
			require.NoError(t, e.Close())
		})
	}
}

// fixedFS cannot rename some directories, like an overlay file system or a mount point. A mount
// point cannot be removed either.
type fixedFS struct {
	vfs.FS
	fixed func(name string) bool
	mount bool
}

type fixedDir struct {
	vfs.Dir
	fs   fixedFS
	path string
}

func (s fixedFS) OpenRoot(path string, create bool) (vfs.Dir, error) {
	d, err := s.FS.OpenRoot(path, create)
	return &fixedDir{d, s, ""}, err
}

func (d *fixedDir) OpenDir(name string) (vfs.Dir, error) {
	sub, err := d.Dir.OpenDir(name)
	if err != nil {
		return nil, err
	}
	return &fixedDir{sub, d.fs, d.path + name + "/"}, nil
}

func (d *fixedDir) Rename(from, to string) error {
	_, err := d.Stat(to)
	if info, serr := d.Stat(from); serr == nil && info.Dir && (d.fs.fixed(d.path+from) || d.fs.mount && err == nil && d.fs.fixed(d.path+to)) {
		if d.fs.mount {
			return &os.LinkError{Op: "rename", Old: from, New: to, Err: syscall.EBUSY}
		}
		return &os.LinkError{Op: "rename", Old: from, New: to, Err: syscall.EXDEV}
	}
	return d.Dir.Rename(from, to)
}

func (d *fixedDir) Remove(name string) error {
	if d.fs.mount && d.fs.fixed(d.path+name) {
		return &os.PathError{Op: "remove", Path: name, Err: syscall.EBUSY}
	}
	return d.Dir.Remove(name)
}

// A topic whose directory cannot be renamed can still be deleted, recreated and purged, and the
// node restarts afterwards, even after a crash at any operation.
func TestDirectoryRenameFailure(t *testing.T) {
	for _, mount := range []bool{false, true} {
		t.Run(fmt.Sprint("mount ", mount), func(t *testing.T) {
			changes := map[string]func(e *engine.Core) error{
				"delete": func(e *engine.Core) error {
					if err := e.DeleteTopic("t"); err != nil {
						return err
					}
					_, err := e.CreateTopic(enginetest.PlainSpec(0))
					return err
				},
				"purge": func(e *engine.Core) error { _, err := e.PurgeTopic("t"); return err },
			}
			for name, change := range changes {
				t.Run(name, func(t *testing.T) {
					for n := 0; fixedScript(t, mount, change, n); n += testsize.Pick(23, 5, 1) {
					}
				})
			}
		})
	}
}

func fixedScript(t *testing.T, mount bool, change func(e *engine.Core) error, n int) (injected bool) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		layer := func(name string) bool { return name == "topics/t" }
		boot := func() {
			opened := l.World.Env().NewEvent()
			var err error
			l.Process = l.Machine.Boot(func(e *env.Env) {
				files := fixedFS{e.FS(), layer, mount}
				l.Engine, err = engine.OpenCore("data", engine.Options{Env: e.WithFS(files), Listener: func(v engine.Event) { l.Events = append(l.Events, v) }})
				opened.Set()
			})
			require.True(t, opened.WaitUntil(l.World.Now().Add(time.Minute)))
			require.NoError(t, err)
		}
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(0))
		l.Produce("t", "old")
		require.NotNil(t, l.MustConsume("t"))
		l.Close()
		boot()
		l.Produce("t", "older")
		if n > 0 {
			l.Machine.ArmCrash(sim.PowerFailure, n)
		}
		done := false
		l.Process.Call("change", env.Forever, func() { done = change(l.Engine) == nil })
		injected = !l.Process.Alive()
		l.Machine.Disarm()
		if n == 0 {
			require.True(t, done)
			injected = true
		}
		if !l.Process.Alive() {
			boot()
		}
		l.Sleep(2 * time.Second)
		l.Machine.PowerLoss()
		boot()
		if done {
			require.Empty(t, l.Drain("t"))
		} else {
			l.Call(func(e *engine.Core) { e.CreateTopic(enginetest.PlainSpec(0)) })
		}
		l.Produce("t", "new")
		all := l.Drain("t")
		require.Equal(t, "new", all[len(all)-1])
		require.Zero(t, enginetest.Count[event.DirectoryKept](l))
		l.Sleep(2 * time.Second)
		require.Equal(t, []string{"t"}, directories(l))
	})
	return injected
}

// If any disk operation of a purge fails, the engine still opens after a restart or power loss, has
// everything accepted since, and leaves no directory behind.
func TestPurgeOnAFailingDisk(t *testing.T) {
	seen := 0
	for _, f := range []struct {
		op           sim.Op
		fault        sim.Fault
		calls, seeds int
	}{
		{sim.OpSyncDir, sim.FailEIO, 4, testsize.Pick(1, 2, 10, 100)},
		{sim.OpRename, sim.FailEIO, 5, testsize.Pick(1, 1, 4, 40)},
		{sim.OpCreate, sim.FailEIO, 8, testsize.Pick(1, 1, 4, 40)},
		{sim.OpOpen, sim.FailEIO, 12, testsize.Pick(1, 1, 4, 40)},
		{sim.OpSync, sim.SyncLost, 4, testsize.Pick(1, 1, 4, 40)},
		{sim.OpRemove, sim.FailEIO, 8, testsize.Pick(1, 1, 4, 40)},
	} {
		for first := 1; first <= f.calls; first++ {
			for second := range testsize.Pick(1, 4) {
				for seed := range uint64(f.seeds) {
					if purgeFails(t, seed, f.op, f.fault, first, second) {
						seen++
					}
				}
			}
		}
	}
	require.Greater(t, seen, testsize.Pick(0, 0, 50))
}

func purgeFails(t *testing.T, seed uint64, op sim.Op, fault sim.Fault, first, second int) (injected bool) {
	at := fmt.Sprintf("seed %d: %v of %v number %d, then %d", seed, fault, op, first, second)
	enginetest.RunWith(t, enginetest.Config{Seed: seed}, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(0))
		l.Produce("t", "old")
		require.NotNil(t, l.MustConsume("t"))
		path := ""
		if op == sim.OpSyncDir {
			path = "data/topics"
		}
		l.Machine.ArmFault(fault, op, path, first)
		if second > 0 {
			l.Machine.ArmFault(fault, op, path, first+second)
		}
		purged := false
		l.Call(func(e *engine.Core) { _, err := e.PurgeTopic("t"); purged = err == nil })
		l.Sleep(time.Duration(seed%3) * 1500 * time.Millisecond)
		injected = l.Machine.Armed() == 0
		l.Machine.ClearFaults()
		l.Machine.CrashProcess()
		require.NoError(t, l.Boot(engine.Options{}), at)
		if purged {
			l.Produce("t", "new")
		}
		l.Sleep(time.Duration(seed%5) * 5 * time.Millisecond)
		l.Machine.PowerLoss()
		require.NoError(t, l.Boot(engine.Options{}), at)
		if all := l.Drain("t"); purged {
			require.Equal(t, []string{"new"}, slices.Compact(all), at)
		}
		l.Sleep(3 * time.Second)
		require.Equal(t, []string{"t"}, directories(l), at)
	})
	return injected
}

// A purge fails to rename the old directory, and then the topic is deleted. The next startup
// removes the old directory, which belongs to the purged incarnation rather than the deleted one.
func TestDeleteAfterAnIncompletePurge(t *testing.T) {
	for first := range 9 { // any of the first calls that open topics/ fails, or else the rename
		enginetest.Run(t, func(l *enginetest.Lab) {
			l.MustBoot()
			l.CreateTopic(enginetest.PlainSpec(0))
			l.Produce("t", "old")
			require.NotNil(t, l.MustConsume("t"))
			stale := "t.stale-" + string(firstPartition(l).Address().Incarnation)
			if first < 8 {
				l.Machine.ArmFault(sim.FailEIO, sim.OpOpen, "data/topics", first+1)
			} else {
				l.Machine.SetFaults(sim.FaultPlan{MetaEIO: 1e6, NoEffect: true, Only: enginetest.HasSuffix(stale)})
			}
			l.Call(func(e *engine.Core) { e.PurgeTopic("t") }) // it may fail
			if first == 8 {
				l.Sleep(10 * time.Millisecond) // the reconciler fails to complete it too
			}
			l.Machine.ClearFaults()
			l.Call(func(e *engine.Core) { require.NoError(t, e.DeleteTopic("t")) })
			require.Contains(t, l.Events, event.DirMarkedStale{Name: "t", Stale: stale})
			l.Machine.CrashProcess()
			l.MustBoot()
			l.Sleep(time.Second)
			require.Zero(t, enginetest.Count[event.DirectoryKept](l), "open %d failed", first+1)
		})
	}
}

// INV-32: a directory that was copied from a volume of its own has a lost+found. That does not keep
// it from being removed with its topic.
func TestDeleteCopiedMountPoint(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(0))
		l.Call(func(e *engine.Core) {
			require.NoError(t, e.Root().Mkdir("topics/t/"+vfs.LostFound))
			require.NoError(t, e.Root().Mkdir("topics/t/p00000/"+vfs.LostFound))
		})
		l.DeleteTopic("t")
		l.Sleep(time.Minute)
		require.Empty(t, directories(l))
	})
}

// Foreign files in a data directory are left untouched and break nothing, even on first startup. If
// a topic takes a foreign directory's name, the directory is quarantined intact.
func TestForeignNames(t *testing.T) {
	dir := t.TempDir()
	at := func(path string) string { return filepath.Join(dir, path) }
	places := []string{"", "topics", "ingress", "ingress/produce", "ingress/parked", "metastore", "topics/t", "topics/t/p00000"}
	scatter := func() {
		for _, place := range places {
			for _, name := range []string{"lost+found", "backup", "backup/old"} {
				require.NoError(t, os.MkdirAll(at(place+"/"+name), 0o700))
			}
			for _, name := range []string{"README", ".nfs0001", "backup/notes"} {
				require.NoError(t, os.WriteFile(at(place+"/"+name), []byte("mine"), 0o600))
			}
		}
	}
	places = places[:6]
	scatter()
	e := enginetest.OpenReal(t, dir)
	_, err := e.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1})
	require.NoError(t, err)
	require.NoError(t, e.Close())
	places = places[:8]
	scatter()
	e = enginetest.OpenReal(t, dir)
	require.NoError(t, e.Produce(engine.Message{Topic: "t", Partition: engine.Pin(0), Payload: []byte("x")}))
	_, err = e.Consume(&private.ConsumeRequest{Topic: "t", Wait: 30 * time.Second})
	require.NoError(t, err)
	require.NoError(t, e.Close())
	e = enginetest.OpenReal(t, dir)
	for _, place := range places {
		require.FileExists(t, at(place+"/README"))
		require.FileExists(t, at(place+"/backup/notes"))
		require.DirExists(t, at(place+"/lost+found"))
	}
	_, err = e.CreateTopic(engine.TopicSpec{Name: "backup"})
	require.NoError(t, err)
	kept, err := filepath.Glob(at("topics/backup.kept-*/notes"))
	require.NoError(t, err)
	require.Len(t, kept, 1)
	require.NoError(t, e.Close())
}

// A first startup is reported as new rather than as following an unclean shutdown.
func TestNewDirectoryIsReported(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		require.Contains(t, l.Events, engine.Event(event.Opened{New: true}))
		require.Positive(t, enginetest.Count[event.WAL](l))
		l.Machine.CrashProcess()
		l.Tamper(topicdir.Name, vfs.RemoveAll) // only a missing WAL makes it new
		l.MustBoot()
		require.Contains(t, l.Events, engine.Event(event.Opened{}))
	})
}

// bootMounted starts an engine for which topics/t is a mount point.
func bootMounted(t *testing.T, l *enginetest.Lab) {
	opened := l.World.Env().NewEvent()
	var err error
	l.Process = l.Machine.Boot(func(e *env.Env) {
		files := fixedFS{e.FS(), func(name string) bool { return name == "topics/t" }, true}
		l.Engine, err = engine.OpenCore("data", engine.Options{
			Env: e.WithFS(files), Listener: func(v engine.Event) { l.Events = append(l.Events, v) },
		})
		opened.Set()
	})
	opened.Wait()
	require.NoError(t, err)
}

// A purge builds a mount point's new tree in place. A kill at any step, and a power loss after the
// next process has stored messages there, neither lose them nor leave a quarantined directory.
func TestKillWhilePurgingAMountPoint(t *testing.T) {
	for syncs, killed := 1, true; killed; syncs++ {
		enginetest.Run(t, func(l *enginetest.Lab) {
			bootMounted(t, l)
			l.CreateTopic(enginetest.PlainSpec(0))
			left := syncs
			l.Machine.OnCall = func(op sim.Op, _ string) {
				if op != sim.OpSyncDir {
					return
				}
				if left--; left == 0 {
					l.Machine.CrashProcess()
				}
			}
			l.Process.Call("purge", env.Forever, func() { l.Engine.PurgeTopic("t") })
			l.Machine.OnCall = nil
			killed = !l.Process.Alive()
			if killed {
				bootMounted(t, l)
			}

			l.Produce("t", "new")
			require.NotNil(t, l.MustConsume("t"))
			require.Empty(t, l.Machine.Disk().AtRisk("data/topics/t/incarnation", 0, -1), "sync %d", syncs)
			l.Machine.PowerLoss()
			bootMounted(t, l)
			require.Equal(t, []string{"new"}, l.Drain("t"))
			require.Zero(t, enginetest.Count[event.DirectoryKept](l))
		})
	}
}

// The purge of a mount point is completed once its disk works again, even if a start came between
// and messages are waiting.
func TestMountPointFailsAcrossAStart(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		bootMounted(t, l)
		l.CreateTopic(enginetest.PlainSpec(0))
		l.Machine.SetFaults(sim.FaultPlan{
			MetaEIO: 1e6, Only: func(path string) bool { return strings.HasPrefix(path, "data/topics/t/") },
		})
		l.Call(func(e *engine.Core) { e.PurgeTopic("t") })
		l.Call(func(e *engine.Core) {
			require.NoError(t, e.Produce(engine.Message{Topic: "t", Payload: []byte("new")}))
		})
		l.Machine.CrashProcess()
		bootMounted(t, l)
		l.Machine.ClearFaults()
		l.Sleep(30 * time.Second)
		require.Equal(t, []string{"new"}, l.Drain("t"))
		require.Equal(t, []string{"t"}, directories(l))
	})
}

// failInMountPoint fails every change to the partitions of topic t.
func failInMountPoint(l *enginetest.Lab) {
	l.Machine.SetFaults(sim.FaultPlan{
		MetaEIO: 1e6,
		Only:    func(path string) bool { return strings.HasPrefix(path, "data/topics/t/p") },
	})
}

// A topic is deleted after its purge has failed to empty the mount point, perhaps across a start.
// The next process knows that what is left there has ended, and frees the name.
func TestDeleteMountPointAfterAnIncompletePurge(t *testing.T) {
	for _, restarts := range []bool{false, true} {
		enginetest.Run(t, func(l *enginetest.Lab) {
			bootMounted(t, l)
			l.CreateTopic(enginetest.PlainSpec(0))
			l.Produce("t", "old")
			require.NotNil(t, l.MustConsume("t"))
			failInMountPoint(l)
			l.PurgeTopic("t")
			if restarts {
				l.Machine.CrashProcess()
				bootMounted(t, l)
				require.Zero(t, enginetest.Count[event.TopicRefused](l))
			}
			l.DeleteTopic("t")
			l.Machine.CrashProcess()
			l.Machine.ClearFaults()
			bootMounted(t, l)
			l.CreateTopic(enginetest.PlainSpec(0))
			require.Empty(t, l.Drain("t"))
		})
	}
}

// The committer may create a file in a partition's directory while the mount point is being emptied.
func TestFileAppearsWhileAMountPointIsEmptied(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		bootMounted(t, l)
		l.CreateTopic(enginetest.PlainSpec(0))
		l.Produce("t", "old")
		require.NotNil(t, l.MustConsume("t"))
		l.Machine.OnRemove = func(string) {
			if d := l.Machine.Disk(); l.World.Current().Name() == "purge" {
				_, err := d.Create(d.Root(), "data/topics/t/p00000/late")
				require.NoError(t, err)
				l.Machine.OnRemove = nil
			}
		}
		l.Process.Call("purge", env.Forever, func() { l.Engine.PurgeTopic("t") })
		require.Nil(t, l.Machine.OnRemove)
		require.Zero(t, enginetest.Count[event.RetireFailed](l))
	})
}

// A mount point with messages that the metastore does not know cannot be quarantined under another
// name. The error tells the operator what to do.
func TestQuarantinedMountPointKeepsItsName(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		bootMounted(t, l)
		l.Call(func(e *engine.Core) {
			require.NoError(t, e.Root().Mkdir("topics/t"))
			require.NoError(t, e.Root().Mkdir("topics/t/theirs"))
			_, err := e.CreateTopic(enginetest.PlainSpec(0))
			require.ErrorIs(t, err, topicdir.ErrOccupied)
			require.NoError(t, e.Root().Remove("topics/t/theirs"))
		})
		l.CreateTopic(enginetest.PlainSpec(0))
	})
}

// After an incomplete purge, a topic has two directories. Neither is kept once it is deleted,
// although a message is on its way.
func TestDeleteRemovesBothDirectories(t *testing.T) {
	for _, crashes := range []bool{false, true} {
		enginetest.Run(t, func(l *enginetest.Lab) {
			l.MustBoot()
			l.CreateTopic(enginetest.PlainSpec(0))
			l.FailRenames()
			l.PurgeTopic("t")
			l.Produce("t", "new")
			if crashes {
				l.Machine.ArmCrashAt(sim.PowerFailure, "engine: topic retired, directory in place", 1)
			}
			l.Start(func(e *engine.Core) { require.NoError(t, e.DeleteTopic("t")) })()
			if l.Machine.ClearFaults(); crashes {
				l.MustBoot()
			}
			l.Sleep(3 * topicdir.Retry)
			require.Empty(t, directories(l))
		})
	}
}

// A deleted topic's directory is removed once it can be renamed, and until then a new topic of that
// name fails with the cause.
func TestDeletedDirectoryThatCannotBeRenamedYet(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(0))
		l.Produce("t", "old")
		l.MustConsume("t")
		l.FailRenames()
		l.DeleteTopic("t")
		l.Call(func(e *engine.Core) {
			_, err := e.CreateTopic(enginetest.PlainSpec(0))
			require.ErrorIs(t, err, syscall.EIO)
		})
		l.Machine.ClearFaults()
		l.Sleep(3 * topicdir.Retry)
		require.Empty(t, directories(l))
	})
}

// A vetoed change leaves no directory, even if the first attempt to remove it fails.
func TestVetoedChangeLeavesNothing(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(0))
		veto := func(*metastore.State) error { l.Hide("topics"); return engine.ErrPaused }
		l.Call(func(e *engine.Core) {
			_, err := e.CreateTopic(engine.TopicSpec{Name: "u"}, veto)
			require.ErrorIs(t, err, engine.ErrPaused)
			_, err = e.AlterTopic("t", engine.TopicPatch{MaxInFlight: new(2)}, veto)
			require.ErrorIs(t, err, engine.ErrPaused)
		})
		l.Machine.ClearFaults()
		l.Sleep(3 * topicdir.Retry)
		require.Equal(t, []string{"t"}, directories(l))
		for _, v := range enginetest.EventsOf[event.TidyFailed](l) {
			require.Equal(t, "u", v.Name)
		}
	})
}

// In a cluster the list leads to a deleted topic's directory, which waits until that can be read.
func TestDeletionWaitsForItsList(t *testing.T) {
	enginetest.RunMove(t, false, func(s *enginetest.MoveSource) {
		s.Machine.CrashProcess()
		s.Hide(topicdir.ListDir + "/")
		s.Up()
		s.Sleep(time.Second)
		s.DeleteTopic("t")
		s.Sleep(time.Second)
		s.Machine.ClearFaults()
		s.Sleep(3 * topicdir.Retry)
		require.Empty(t, directories(s.Lab))
	})
}
