package engine_test

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/env"
	"narad/env/vfs"
	"narad/internal/metastore"
	"narad/sim"
	"narad/sim/enginetest"
	"narad/sim/quorum"
)

// replicated boots an engine on a replica of a quorum.
func replicated(l *enginetest.Lab, q *quorum.Quorum) {
	l.T.Helper()
	var err error
	opened := l.World.Env().NewEvent()
	l.Process = l.Machine.Boot(func(e *env.Env) {
		o := engine.Options{Env: e, Listener: func(v engine.Event) { l.Events = append(l.Events, v) }}
		o.Metastore = q.Open(l.Machine)
		l.Engine, err = engine.OpenCore("data", o)
		opened.Set()
	})
	require.True(l.T, opened.WaitUntil(l.World.Now().Add(time.Minute)))
	require.NoError(l.T, err)
}

// A change with an unknown outcome is resolved by the next change or in the background, after which
// the engine agrees with the metastore, before and after a restart. Unrelated messages survive.
func TestPendingChangeIsResolved(t *testing.T) {
	const ms = time.Millisecond
	four := 4
	changes := map[string]func(e *engine.Core) error{
		"create": func(e *engine.Core) error { _, err := e.CreateTopic(engine.TopicSpec{Name: "new"}); return err },
		"delete": func(e *engine.Core) error { return e.DeleteTopic("t") },
		"purge":  func(e *engine.Core) error { _, err := e.PurgeTopic("t"); return err },
		"alter": func(e *engine.Core) error {
			_, err := e.AlterTopic("t", engine.TopicPatch{Partitions: &four})
			return err
		},
		"link": func(e *engine.Core) error { // also changes the other topic
			_, err := e.AlterTopic("t", engine.TopicPatch{MaxDeliveries: &four, DeadLetterTopic: new("other")})
			return err
		},
	}
	faults := map[string]quorum.Fault{
		"committed":      {Uncertain: true, Commits: true},
		"dropped":        {Uncertain: true},
		"committed late": {Uncertain: true, Commits: true, After: 20 * ms},
		"applied late":   {Uncertain: true, Commits: true, Lag: 20 * ms},
		"no leader":      {NoLeader: true},
		"no fault":       {},
	}
	for kind, change := range changes {
		for outcome, fault := range faults {
			for _, then := range []string{"wait", "again", "crash"} {
				t.Run(fmt.Sprintf("%s %s %s", kind, outcome, then), func(t *testing.T) {
					enginetest.Run(t, func(l *enginetest.Lab) {
						q := quorum.New(l.World)
						// There is no leader for a while.
						faults := []quorum.Fault{{}, {}, fault, {NoLeader: true}, {NoLeader: true}}
						q.Inject = func() (f quorum.Fault) {
							if len(faults) > 0 {
								f, faults = faults[0], faults[1:]
							}
							return f
						}
						replicated(l, q)
						l.CreateTopic(enginetest.PlainSpec(time.Second))
						l.CreateTopic(engine.TopicSpec{Name: "other"})
						l.Produce("t", "old")
						l.Produce("other", "stays")
						var err error
						l.Call(func(e *engine.Core) { err = change(e) })
						switch {
						case fault.Uncertain:
							require.ErrorIs(t, err, metastore.ErrUncertain)
						case fault.NoLeader:
							require.ErrorIs(t, err, metastore.ErrNoLeader)
						default:
							require.NoError(t, err)
						}
						switch then {
						case "wait":
							l.Sleep(5 * time.Second)
						case "again":
							for err = metastore.ErrNoLeader; err != nil && isLeaderless(err); {
								l.Sleep(ms)
								l.Call(func(e *engine.Core) { err = change(e) })
							}
							if err != nil {
								require.True(t, kind == "create" || kind == "delete", "%v", err)
								require.Contains(t, []error{engine.ErrTopicExists, engine.ErrTopicNotFound}, rootOf(err))
							}
						case "crash":
							l.Sleep(30 * ms)
							l.Machine.CrashProcess()
							faults = nil
							replicated(l, q)
						}
						requireMatches(l, q)
						l.Machine.CrashProcess()
						q.Inject = nil
						replicated(l, q)
						requireMatches(l, q)
						// A probe from another partition may arrive first.
						for string(l.MustConsume("other").Payload) != "stays" {
						}
					})
				})
			}
		}
	}
}

func isLeaderless(err error) bool {
	return rootOf(err) == metastore.ErrNoLeader
}

// rootOf returns the sentinel error that err wraps.
func rootOf(err error) error {
	for _, known := range []error{metastore.ErrNoLeader, engine.ErrTopicExists, engine.ErrTopicNotFound} {
		if errors.Is(err, known) {
			return known
		}
	}
	return err
}

// requireMatches requires that the engine serves exactly the quorum's topics.
func requireMatches(l *enginetest.Lab, q *quorum.Quorum) {
	l.T.Helper()
	var truth, served []metastore.Topic
	l.Call(func(e *engine.Core) {
		for _, name := range q.State().TopicNames() {
			now, _ := q.State().Topic(name)
			truth = append(truth, now)
			got, err := e.Topic(now.Name)
			require.NoError(l.T, err)
			require.Equal(l.T, now, got)
			require.NoError(l.T, e.Produce(engine.Message{Topic: now.Name, Partition: engine.Pin(now.Partitions - 1), Payload: []byte("probe")}))
		}
		for _, t := range e.AllTopics() {
			served = append(served, t.View())
		}
	})
	require.Equal(l.T, truth, served)
	for _, now := range truth {
		if now.Name == "other" {
			continue
		}
		for { // drain the topic up to the probe
			d := l.MustConsume(now.Name)
			require.NoError(l.T, l.Ack(d))
			if string(d.Payload) == "probe" {
				break
			}
		}
	}
}

// A change during which the metastore failed may turn out to be applied at the next startup. Until
// then no other change may remove the directory created for it, or the topic would be left with
// another incarnation's directory and the node could not start.
func TestChangesAfterTheMetastoreFailed(t *testing.T) {
	changes := map[string]func(e *engine.Core) error{
		"create": func(e *engine.Core) error { _, err := e.CreateTopic(engine.TopicSpec{Name: "new"}); return err },
		"purge":  func(e *engine.Core) error { _, err := e.PurgeTopic("old"); return err },
		"delete": func(e *engine.Core) error { return e.DeleteTopic("old") },
	}
	for name, change := range changes {
		for nth := 1; nth <= 2; nth++ { // fail the entry's sync, then its confirmation's
			t.Run(name, func(t *testing.T) {
				enginetest.Run(t, func(l *enginetest.Lab) {
					l.MustBoot()
					l.CreateTopic(engine.TopicSpec{Name: "old"})
					l.Machine.ArmFault(sim.FailEIO, sim.OpSync, "data/metastore/topics.journal", nth)
					l.Call(func(e *engine.Core) {
						require.ErrorIs(t, change(e), metastore.ErrFailed)
						e.Dirs().TidyLater("new") // as after an earlier attempt to create it
						e.Env().Sleep(time.Second)
						_, err := e.Root().Stat("topics/new")
						require.Equal(t, name == "create", err == nil)
						for range 3 {
							for _, again := range changes { // order-free: all are refused
								require.ErrorIs(t, again(e), metastore.ErrFailed)
							}
						}
					})
					l.Machine.CrashProcess()
					l.MustBoot()
					l.Call(func(e *engine.Core) {
						require.Zero(t, e.RefusedTopics())
						_, err := e.Topic("new")
						if err != nil {
							require.ErrorIs(t, err, engine.ErrTopicNotFound)
						}
						if err == nil {
							require.NoError(t, e.DeleteTopic("new"))
						}
						_, err = e.CreateTopic(engine.TopicSpec{Name: "new"})
						require.NoError(t, err)
					})
				})
			})
		}
	}
}

// The cleaner leaves the directory of a topic that may yet turn out to exist.
func TestCleanerSparesAPendingCreation(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		q := quorum.New(l.World)
		replicated(l, q)
		next := quorum.Fault{Uncertain: true, Commits: true}
		q.Inject = func() (f quorum.Fault) {
			f, next = next, quorum.Fault{NoLeader: true}
			return f
		}
		l.Call(func(e *engine.Core) {
			_, err := e.CreateTopic(enginetest.PlainSpec(0))
			require.ErrorIs(t, err, metastore.ErrUncertain)
			e.Dirs().TidyLater("t") // as after an earlier attempt to create it
		})
		l.Sleep(time.Second)
		require.Contains(t, directories(l), "t")
		q.Inject = nil
		l.Sleep(10 * time.Second)
		requireMatches(l, q)
	})
}

// A purge turns out to be committed while the disk fails. Its new directory is no leftover, even if
// it can be neither read nor renamed for a while.
func TestPendingPurgeKeepsItsDirectory(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		q := quorum.New(l.World)
		replicated(l, q)
		l.CreateTopic(enginetest.PlainSpec(0))
		q.Inject = func() quorum.Fault {
			q.Inject = nil
			l.Hide("topics")
			return quorum.Fault{Uncertain: true, Commits: true}
		}
		l.Call(func(e *engine.Core) {
			_, err := e.PurgeTopic("t")
			require.ErrorIs(t, err, metastore.ErrUncertain)
		})
		l.Sleep(time.Second)
		l.Machine.SetFaults(sim.FaultPlan{OpenEIO: 1e6, Only: enginetest.HasSuffix("topics/t")}) // the rest recovers first
		l.Sleep(5 * time.Second)
		l.Machine.ClearFaults()
		l.Sleep(5 * time.Second)
		requireMatches(l, q)
	})
}

// A committed change stays pending until the engine has been able to apply it.
func TestPendingChangeOutlastsADiskError(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		q := quorum.New(l.World)
		replicated(l, q)
		l.CreateTopic(enginetest.PlainSpec(time.Second))
		q.Inject = func() quorum.Fault {
			q.Inject = func() quorum.Fault { q.Inject = nil; return quorum.Fault{NoLeader: true} }
			l.Hide("topics/t")
			l.Tamper("topics/t/p00003", vfs.RemoveAll) // as when recreating it fails halfway
			return quorum.Fault{Uncertain: true, Commits: true}
		}
		_, err := change(l, engine.TopicPatch{Partitions: new(4)})
		require.ErrorIs(t, err, metastore.ErrUncertain)
		l.Sleep(3 * time.Second)
		l.Machine.ClearFaults()
		l.Sleep(3 * time.Second)
		sendNumbered(l, "t", 3, 0, 1)
		l.Sleep(time.Second)
		require.Len(t, l.DrainPartition("t", 3), 1)
	})
}
