package partition_test

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/engine/ending"
	"narad/engine/private"
	"narad/engine/topicdir"
	"narad/env/vfs"
	"narad/internal/metastore"
	"narad/segment"
	"narad/sim"
	"narad/sim/enginetest"
)

// requireEndings checks the endings of the first offsets.
func requireEndings(l *enginetest.Lab, want ...ending.Kind) {
	l.T.Helper()
	var got []ending.Kind
	l.Call(func(e *engine.Core) {
		page, err := e.ListOpen(firstPartition(l).Address(), private.ListQuery{End: int64(len(want)), Limit: 1, Endings: true})
		require.NoError(l.T, err)
		for offset := range want {
			got = append(got, page.Endings.Of(int64(offset)))
		}
	})
	require.Equal(l.T, want, got)
}

func TestAcksWriteNoEndings(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateRetrying(1)
		l.Produce("t", "a")
		require.NoError(t, l.Ack(l.MustConsume("t")))
		requireEndings(l, ending.Acked)
		l.Close()
		require.NotContains(t, l.PartitionFiles(), ending.FileName)
	})
}

// What an earlier release has settled is unknown, and so is all that a damaged file covered. The
// backlog is not. (MSG-10)
func TestEndingsStartFromABaseline(t *testing.T) {
	for name, forget := range map[string]func(*enginetest.Lab){
		"an earlier release": func(l *enginetest.Lab) {
			l.Call(func(e *engine.Core) {
				_, err := e.Metastore().Update("t", firstPartition(l).Address().Incarnation, func(t *metastore.Topic) error {
					t.RecordsEndings = false
					return nil
				})
				require.NoError(t, err)
			})
			l.Close()
			l.EditPartition(func(dir vfs.Dir) error { return dir.Remove(ending.FileName) })
		},
		"damage": func(l *enginetest.Lab) {
			l.Close()
			l.EditPartition(func(dir vfs.Dir) error { return vfs.ReplaceFile(dir, ending.FileName, []byte("rot")) })
		},
	} {
		for _, spec := range []engine.TopicSpec{enginetest.PlainSpec(time.Hour), enginetest.DurableSpec} {
			t.Run(name, func(t *testing.T) {
				enginetest.Run(t, func(l *enginetest.Lab) {
					l.MustBoot()
					l.CreateTopic(spec)
					l.Produce("t", "acked", "open", "deleted", "open too")
					require.NoError(t, l.Ack(l.MustConsume("t")))
					requireAct(l, deletion, nil, open(l)[1])
					forget(l)

					l.MustBoot()
					if name == "damage" { // only a use of the file notices that
						requireEndings(l, ending.Unknown)
					}
					require.Len(t, l.Drain("t"), 2)
					l.Sleep(5 * time.Second)
					l.Machine.PowerLoss()
					l.MustBoot()
					requireEndings(l, ending.Unknown, ending.Acked, ending.Unknown, ending.Acked)
				})
			})
		}
	}
}

// Wherever a deletion is interrupted, its message is open, or not taken for acked. (MSG-10)
func TestInterruptedDeletionIsNeverAnAck(t *testing.T) {
	for _, spec := range []engine.TopicSpec{enginetest.PlainSpec(time.Hour), enginetest.DurableSpec} {
		var seen []ending.Kind
		for after := time.Duration(0); !slices.Contains(seen, ending.Deleted); after += 4 * time.Millisecond {
			enginetest.Run(t, func(l *enginetest.Lab) {
				l.MustBoot()
				l.CreateTopic(spec)
				l.Produce("t", "a")
				a := private.NamedAction{Verb: private.VerbDelete, Names: []private.MessageName{open(l)[0].Name}}
				l.SetSyncTime(10 * time.Millisecond)
				l.Start(func(e *engine.Core) { _, _ = e.ActOnNamed(firstPartition(l).Address(), a) })
				l.Sleep(after)
				l.Machine.PowerLoss()
				l.MustBoot()
				l.Call(func(e *engine.Core) {
					page, err := e.ListOpen(firstPartition(l).Address(), private.ListQuery{End: 1, Limit: 1, Endings: true})
					require.NoError(t, err)
					kind := page.Endings.Of(0)
					if seen = append(seen, kind); kind != ending.Deleting {
						require.Equal(t, kind == ending.Acked, len(page.Messages) == 1, "after %v", after)
					}
				})
			})
		}
		require.Contains(t, seen, ending.Deleting)
	}
}

// A disk may return a record intact that it has once returned corrupt.
func TestSkippedRecordIsNeverAnAck(t *testing.T) {
	ordered := engine.TopicSpec{Name: "t", Partitions: 1, Ordered: true}
	fanoutOnly := engine.TopicSpec{Name: "t", Partitions: 1, FanoutOnly: true}
	for _, spec := range []engine.TopicSpec{enginetest.PlainSpec(time.Hour), ordered, fanoutOnly} {
		enginetest.Run(t, func(l *enginetest.Lab) {
			flip := func(dir vfs.Dir) error {
				name := segment.File{}.Name()
				b, err := vfs.ReadFile(dir, name, 1<<20)
				require.NoError(t, err)
				b[slices.Index(b, '~')] ^= 1
				return vfs.ReplaceFile(dir, name, b)
			}
			l.MustBoot()
			l.CreateTopic(spec)
			for _, m := range enginetest.Keyed("a~~~~~~~~~~~~~~~~", "b") {
				l.ProduceBatch(m)
				l.Sleep(time.Second)
			}
			l.Close()
			l.EditPartition(flip)
			l.MustBoot()
			if spec.FanoutOnly {
				l.Call(func(*engine.Core) {
					_, err := firstPartition(l).SettleCopied(private.Copied{Below: 2, Has: func(int64) bool { return true }})
					require.NoError(t, err)
				})
			} else {
				require.Equal(t, []string{"b"}, l.Drain("t"))
			}
			l.Sleep(time.Second)
			l.Machine.PowerLoss()
			l.MustBoot()
			requireEndings(l, ending.Unknown, ending.Acked)
		})
	}
}

func TestEndingsBeyondTheLogAreForgotten(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(time.Hour))
		l.Produce("t", "a")
		requireAct(l, deletion, nil, open(l)...)
		identity := topicdir.Identity(firstPartition(l).Address().Incarnation, 0)
		l.Close()
		l.EditPartition(func(dir vfs.Dir) error { // as if the log had lost four records
			return ending.Set("").With(ending.Range{To: 5, Kind: ending.Deleted}).Write(dir, identity)
		})
		l.MustBoot()
		l.Produce("t", "b")
		l.Sleep(time.Second)
		requireEndings(l, ending.Deleted, ending.Acked)
	})
}

// A job is not dead-lettered again and again while its death cannot be recorded.
func TestDeathWaitsForItsDoubt(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateRetrying(1)
		l.Produce("t", "a")
		l.Machine.SetFaults(sim.FaultPlan{WriteEIO: 1e6, Only: enginetest.Contains(ending.FileName)})
		l.Apply(l.MustConsume("t"), private.Action{Op: private.OpNack})
		l.Sleep(time.Minute)
		require.Len(t, open(l, private.StateDying), 1)
		l.Machine.ClearFaults()
		l.Sleep(time.Minute)
		require.Equal(t, []string{"a"}, l.Drain("dead"))
		requireEndings(l, ending.Dead)
	})
}
