package metrics

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/committer"
	"narad/engine"
	"narad/engine/event"
	"narad/engine/ledger"
	"narad/engine/private"
	"narad/internal/metastore"
)

// trackedRig has a tracked topic "jobs" whose frontier is pinned by a delayed message at offset 0.
func trackedRig(t *testing.T) *rig {
	r := newRig(t, Config{})
	_, err := r.e.CreateTopic(engine.TopicSpec{Name: "dead", Partitions: 1, Tracked: true})
	require.NoError(t, err)
	_, err = r.e.CreateTopic(engine.TopicSpec{
		Name: "jobs", Partitions: 1, MaxInFlight: 1, MaxDeliveries: 2, DeadLetterTopic: "dead",
	})
	require.NoError(t, err)
	require.NoError(t, r.e.Produce(engine.Message{Topic: "jobs", Payload: []byte("x"), Delay: time.Hour}))
	r.dispatched()
	_, err = r.e.Stats("jobs") // the series exist once the partition is open
	require.NoError(t, err)
	return r
}

// await polls until a series has a value.
func (r *rig) await(name, labels string, want float64) {
	r.t.Helper()
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(10 * time.Millisecond) {
		r.poll()
		r.poll() // the first round loads the stats
		families := gather(r.t, r)
		if families[name] == nil && time.Now().Before(deadline) {
			continue // the partition is being opened in the background
		}
		if got := value(r.t, families, name, labels); got == want || time.Now().After(deadline) {
			require.Equal(r.t, want, got, name)
			return
		}
	}
}

func TestTrackedSeries(t *testing.T) {
	r := trackedRig(t)
	r.topic("plain", 1)
	for _, id := range []string{"good", "good", "poison", "held"} {
		require.NoError(t, r.e.Produce(engine.Message{Topic: "jobs", Payload: []byte(id), ID: id}))
	}
	require.NoError(t, r.e.Ack("jobs", r.consume("jobs", 0).Handle))
	for range 2 {
		require.NoError(t, r.e.Nack("jobs", r.consume("jobs", 0).Handle))
	}
	r.consume("jobs", 0)
	key, partition := engine.Key{Topic: "jobs"}, "partition=0 topic=jobs"
	r.m.Listen(event.FrontierJumped{Key: key, From: -1, Oldest: 1000, Tracked: true})
	r.m.Listen(event.OpenExpired{Key: key, Count: 3})
	r.m.Listen(event.LedgerCut{Key: key, Mark: 9, HW: 5})
	r.m.Listen(event.LeaseEnded{Key: key, Cause: event.CauseUnsent})
	r.m.Listen(event.LeaseEnded{Key: key, Cause: event.CauseRelease})
	r.await("narad_dead_letters_total", "reason=max_deliveries topic=jobs", 1)
	r.await("narad_message_failures_total", "topic=jobs", 2)
	r.await("narad_duplicates_dropped_total", "topic=jobs", 1)
	r.await("narad_delayed_messages", partition, 1)
	r.await("narad_dying_messages", partition, 0)
	r.await("narad_consumer_lag_messages", partition, 1)
	r.await("narad_oldest_unconsumed_message_age_seconds", partition, 0)
	r.await("narad_consumer_retention_skipped_messages_total", partition, 3)
	r.await("narad_leases_ended_total", "cause=client_left topic=jobs", 1)
	r.await("narad_leases_ended_total", "cause=release topic=jobs", 1)
	r.await("narad_errors_total", "component=storage kind=frontier_clamped", 1)

	require.NoError(t, r.e.DeleteTopic("jobs"))
	require.NoError(t, r.e.DeleteTopic("dead"))
	r.poll()
	families := gather(t, r)
	for _, name := range []string{"delayed_messages", "dead_letters_total", "ledger_failing", "ledger_errors_total"} {
		require.NotContains(t, families, "narad_"+name, "only a plain topic is left")
	}
}

// A backlog keeps ageing while its partition is closed. One without a journal is opened in the
// background to report the loss, and then ages with each round of the ledger's timer.
func TestAgeOfClosedTrackedPartition(t *testing.T) {
	for _, keepJournal := range []bool{true, false} {
		r := newRig(t, Config{})
		_, err := r.e.CreateTopic(engine.TopicSpec{Name: "jobs", Partitions: 1, Tracked: true})
		require.NoError(t, err)
		r.produce("jobs", 0, 2)
		require.NoError(t, r.e.Nack("jobs", r.consume("jobs", 0).Handle)) // creates the journal
		require.NoError(t, r.e.Close())
		if !keepJournal {
			require.NoError(t, os.Remove(filepath.Join(r.dir, "topics/jobs/p00000", ledger.JournalName)))
		}
		time.Sleep(30 * time.Millisecond)
		r.open(engine.Options{})
		r.await("narad_consumer_lag_messages", "partition=0 topic=jobs", 2)
		age := func() float64 {
			r.poll()
			return value(t, gather(t, r), "narad_oldest_unconsumed_message_age_seconds", "partition=0 topic=jobs")
		}
		before := age()
		if keepJournal {
			require.Greater(t, before, 0.025)
		}
		for deadline := time.Now().Add(time.Minute); age() <= before; time.Sleep(5 * time.Millisecond) {
			require.True(t, time.Now().Before(deadline), "the age stays at %v", before)
		}
	}
}

func TestLedgerFailing(t *testing.T) {
	r := trackedRig(t)
	r.await("narad_delayed_messages", "partition=0 topic=jobs", 1)
	require.NoError(t, r.e.Close())
	obstacle := filepath.Join(r.dir, "topics/jobs/p00000", ledger.JournalName+".tmp")
	require.NoError(t, os.MkdirAll(filepath.Join(obstacle, "x"), 0o700)) // fails each checkpoint
	r.open(engine.Options{})
	r.produce("jobs", 0, 1)
	require.NoError(t, r.e.Nack("jobs", r.consume("jobs", 0).Handle)) // a change to be saved
	r.await("narad_ledger_failing", "partition=0 topic=jobs", 1)
	r.await("narad_ledger_errors_total", "op=journal topic=jobs", 1)
	require.Positive(t, value(t, gather(t, r), unpersisted, "stage=disk"))
	// RemoveAll takes several steps, between which a checkpoint can reuse the name.
	require.NoError(t, os.Rename(obstacle, filepath.Join(t.TempDir(), "obstacle")))
	require.Eventually(t, func() bool {
		r.poll()
		return gather(t, r)["narad_ledger_failing"] == nil
	}, time.Minute, 10*time.Millisecond)
}

const unpersisted = "narad_committer_oldest_unpersisted_ack_seconds"

// The committer never reports these acks, so nothing would stop their clock.
func TestAcksOutsideTheCommitterDoNotAge(t *testing.T) {
	for name, after := range map[string]private.TopicView{
		"tracked": {Topic: metastore.Topic{Retry: metastore.Retry{Tracked: true}}},
		"purged":  {Topic: metastore.Topic{ID: "0123456789abcdef"}},
		"moved":   {Partitions: []private.PartitionView{{Elsewhere: true}}},
	} {
		table := topicTable{byName: map[string]*topicSeries{}}
		table.add(&metastore.Topic{Partitions: 1})
		late := &table.part(engine.Key{}).late
		late.acked(1)
		_, disk := late.waiting(2)
		require.Positive(t, disk, name)

		table.add(&after.Topic)
		table.place(&after)
		cache, disk := late.waiting(2)
		require.Zero(t, cache+disk, name)
	}
}

// The journal omits acks in order, so only the committer can show that they are late.
func TestTrackedAcksInOrderAge(t *testing.T) {
	r := newRig(t, Config{})
	_, err := r.e.CreateTopic(engine.TopicSpec{Name: "jobs", Partitions: 1, Tracked: true})
	require.NoError(t, err)
	r.produce("jobs", 0, 3)
	first, second := r.consume("jobs", 0), r.consume("jobs", 0)
	late := &r.m.topics.part(engine.Key{Topic: "jobs"}).late

	require.NoError(t, r.e.Ack("jobs", second.Handle))
	require.Zero(t, late.last.Load(), "the committer will never report an ack out of order")
	require.NoError(t, r.e.Ack("jobs", first.Handle))
	require.Eventually(t, func() bool {
		r.poll()
		return gather(t, r)["narad_committer_trail_seconds"].Metric[0].Histogram.GetSampleCount() > 0
	}, 20*time.Second, 10*time.Millisecond)
}

// Most of these messages are in runs, of which a restarted node knows only the sizes.
func TestRetryingMessagesOnDisk(t *testing.T) {
	const failed, partition = 40, "partition=0 topic=jobs"
	r := newRig(t, Config{})
	restart := func() {
		require.NoError(t, r.e.Close())
		r.open(engine.Options{LedgerEntries: ledger.MinCapacity})
	}
	restart()
	_, err := r.e.CreateTopic(engine.TopicSpec{Name: "jobs", Partitions: 1, Backoff: []time.Duration{time.Hour}})
	require.NoError(t, err)
	require.NoError(t, r.e.Produce(engine.Message{Topic: "jobs", Payload: []byte("x"), Delay: 2 * time.Hour}))
	r.produce("jobs", 0, failed)
	for range failed {
		require.NoError(t, r.e.Nack("jobs", r.consume("jobs", 0).Handle))
	}
	runs, _ := filepath.Glob(filepath.Join(r.dir, "topics/jobs/p00000/*.run"))
	require.NotEmpty(t, runs)
	r.await("narad_retrying_messages", partition, failed)

	restart()
	r.await("narad_retrying_messages", partition, failed)
	r.await("narad_delayed_messages", partition, 1)
}

// Deleting a topic that is in use is routine, and must not raise an alert.
func TestDeletedTopicIsNotStranded(t *testing.T) {
	r := newRig(t, Config{})
	r.m.Listen(event.Consumer{Event: committer.Abandoned{Key: engine.Key{Topic: "orders"}, Retired: true}})
	require.Zero(t, value(t, gather(t, r), "narad_committer_stranded_partitions_total", ""))
}
