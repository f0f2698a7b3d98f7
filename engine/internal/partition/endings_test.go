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
)

// requireEndings checks the endings of the first offsets.
func (l *lab) requireEndings(want ...ending.Kind) {
	l.t.Helper()
	var got []ending.Kind
	l.call(func(e *core) {
		page, err := e.ListOpen(l.first().Address(), private.ListQuery{End: int64(len(want)), Limit: 1, Endings: true})
		require.NoError(l.t, err)
		for offset := range want {
			got = append(got, page.Endings.Of(int64(offset)))
		}
	})
	require.Equal(l.t, want, got)
}

func TestAcksWriteNoEndings(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.retrying(1)
		l.produce("t", "a")
		require.NoError(t, l.ack(l.mustConsume("t")))
		l.requireEndings(ending.Acked)
		l.close()
		require.NotContains(t, l.partitionFiles(), ending.FileName)
	})
}

// What an earlier release has settled is unknown, and so is all that a damaged file covered. The
// backlog is not. (MSG-10)
func TestEndingsStartFromABaseline(t *testing.T) {
	for name, forget := range map[string]func(*lab){
		"an earlier release": func(l *lab) {
			l.call(func(e *core) {
				_, err := e.Metastore().Update("t", l.first().Address().Incarnation, func(t *metastore.Topic) error {
					t.RecordsEndings = false
					return nil
				})
				require.NoError(t, err)
			})
			l.close()
			l.editPartition(func(dir vfs.Dir) error { return dir.Remove(ending.FileName) })
		},
		"damage": func(l *lab) {
			l.close()
			l.editPartition(func(dir vfs.Dir) error { return vfs.ReplaceFile(dir, ending.FileName, []byte("rot")) })
		},
	} {
		for _, spec := range []engine.TopicSpec{one(time.Hour), durableSpec} {
			t.Run(name, func(t *testing.T) {
				inWorld(t, func(l *lab) {
					l.mustBoot()
					l.topic(spec)
					l.produce("t", "acked", "open", "deleted", "open too")
					require.NoError(t, l.ack(l.mustConsume("t")))
					l.requireAct(deletion, nil, l.open()[1])
					forget(l)

					l.mustBoot()
					if name == "damage" { // only a use of the file notices that
						l.requireEndings(ending.Unknown)
					}
					require.Len(t, l.all("t"), 2)
					l.sleep(5 * time.Second)
					l.m.PowerLoss()
					l.mustBoot()
					l.requireEndings(ending.Unknown, ending.Acked, ending.Unknown, ending.Acked)
				})
			})
		}
	}
}

// Wherever a deletion is interrupted, its message is open, or not taken for acked. (MSG-10)
func TestInterruptedDeletionIsNeverAnAck(t *testing.T) {
	for _, spec := range []engine.TopicSpec{one(time.Hour), durableSpec} {
		var seen []ending.Kind
		for after := time.Duration(0); !slices.Contains(seen, ending.Deleted); after += 4 * time.Millisecond {
			inWorld(t, func(l *lab) {
				l.mustBoot()
				l.topic(spec)
				l.produce("t", "a")
				a := private.NamedAction{Verb: private.VerbDelete, Names: []private.MessageName{l.open()[0].Name}}
				l.setSyncTime(10 * time.Millisecond)
				l.start(func(e *core) { _, _ = e.ActOnNamed(l.first().Address(), a) })
				l.sleep(after)
				l.m.PowerLoss()
				l.mustBoot()
				l.call(func(e *core) {
					page, err := e.ListOpen(l.first().Address(), private.ListQuery{End: 1, Limit: 1, Endings: true})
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
	for _, spec := range []engine.TopicSpec{one(time.Hour), ordered, fanoutOnly} {
		inWorld(t, func(l *lab) {
			flip := func(dir vfs.Dir) error {
				name := segment.File{}.Name()
				b, err := vfs.ReadFile(dir, name, 1<<20)
				require.NoError(t, err)
				b[slices.Index(b, '~')] ^= 1
				return vfs.ReplaceFile(dir, name, b)
			}
			l.mustBoot()
			l.topic(spec)
			for _, m := range keyed("a~~~~~~~~~~~~~~~~", "b") {
				l.send(m)
				l.sleep(time.Second)
			}
			l.close()
			l.editPartition(flip)
			l.mustBoot()
			if spec.FanoutOnly {
				l.call(func(*core) {
					_, err := l.first().SettleCopied(private.Copied{Below: 2, Has: func(int64) bool { return true }})
					require.NoError(t, err)
				})
			} else {
				require.Equal(t, []string{"b"}, l.all("t"))
			}
			l.sleep(time.Second)
			l.m.PowerLoss()
			l.mustBoot()
			l.requireEndings(ending.Unknown, ending.Acked)
		})
	}
}

func TestEndingsBeyondTheLogAreForgotten(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(one(time.Hour))
		l.produce("t", "a")
		l.requireAct(deletion, nil, l.open()...)
		identity := topicdir.Identity(l.first().Address().Incarnation, 0)
		l.close()
		l.editPartition(func(dir vfs.Dir) error { // as if the log had lost four records
			return ending.Set("").With(ending.Range{To: 5, Kind: ending.Deleted}).Write(dir, identity)
		})
		l.mustBoot()
		l.produce("t", "b")
		l.sleep(time.Second)
		l.requireEndings(ending.Deleted, ending.Acked)
	})
}

// A job is not dead-lettered again and again while its death cannot be recorded.
func TestDeathWaitsForItsDoubt(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.retrying(1)
		l.produce("t", "a")
		l.m.SetFaults(sim.FaultPlan{WriteEIO: 1e6, Only: contains(ending.FileName)})
		l.apply(l.mustConsume("t"), private.Action{Op: private.OpNack})
		l.sleep(time.Minute)
		require.Len(t, l.open(private.StateDying), 1)
		l.m.ClearFaults()
		l.sleep(time.Minute)
		require.Equal(t, []string{"a"}, l.all("dead"))
		l.requireEndings(ending.Dead)
	})
}
