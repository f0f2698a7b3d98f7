package report

import (
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/committer"
	"narad/engine"
	"narad/engine/event"
	"narad/engine/waitqueue"
	"narad/env"
	"narad/internal/base"
	"narad/sim"
	"narad/sim/model"
	"narad/sim/workload"
	"narad/wal"
)

// dumped matches a raw Go value printed in place of a description.
var dumped = regexp.MustCompile(`\{[A-Z]\w*:|\b(engine|wal|segment|committer)\.[A-Z]`)

// Every row of the trace has exactly one actor, and shows the state of all other lanes.
func TestSequence(t *testing.T) {
	r := failing(t)
	f, trace := r.Focus(), r.Trace()
	q := r.sequence(f, trace)
	require.True(t, q.State)
	require.LessOrEqual(t, len(q.Lanes), maxLanes+leaseLanes)
	kinds := map[string]int{}
	for _, l := range q.Lanes {
		kinds[l.Kind]++
		require.NotEmpty(t, l.Name)
	}
	require.Equal(t, 1, kinds["lease"], "the offset of the failure has a lane")
	require.Positive(t, kinds["client"])
	leased := 0
	for i, row := range q.Rows {
		require.Len(t, row.Cells, len(q.Lanes))
		require.Empty(t, dumped.FindString(row.Text), row.Text)
		dots := 0
		for _, c := range row.Cells {
			if c.Dot != "" && c.Dot != "served" {
				dots++
			}
			if c.On == "leased" {
				leased++
			}
		}
		if i == len(q.Rows)-1 {
			require.Equal(t, "failure", row.Kind)
			continue
		}
		require.Equal(t, 1, dots, "exactly one actor in %q", row.Text)
	}
	require.Positive(t, leased)
	require.NotEmpty(t, q.Rows[len(q.Rows)-1].Frontier, "the last row shows the partition's state")
}

// No event is printed as a raw Go value, even one with no dedicated description. Instants are shown
// in true time.
func TestWords(t *testing.T) {
	say := func(v engine.Event) string {
		return Event{Event: workload.Event{At: env.Instant(3e9), Clock: env.Instant(1000e9), Boot: 2, Event: v}}.words()
	}
	key := engine.Key{Topic: "topic0", Partition: 3}
	for want, v := range map[string]engine.Event{ // order-free: each on its own
		"the node is serving after an unclean stop":                       event.Opened{},
		"retention failed: key topic0/3, err boom":                        event.RetentionFailed{Key: key, Err: errBoom},
		"WAL record 7: written and reported as synced":                    event.WAL{Event: wal.BatchSynced{First: 7, Next: 8}},
		"WAL records 7 to 9: written and reported as synced":              event.WAL{Event: wal.BatchSynced{First: 7, Next: 10}},
		"the WAL is recovered: no records, checkpoint 4":                  event.WAL{Event: wal.Recovered{First: 4, Next: 4, Checkpoint: 4}},
		"limits of topic0/3: 4 in flight, 2 acked ahead":                  event.LimitsSet{Key: key, MaxInFlight: 4, MaxAckedAhead: 2},
		"offset 5 of topic0/3 is leased under nonce …0007 until 3.500000": leased(key, 5, 7, env.Instant(1000e9+5e8)),
		"a lease sweep of topic0/3 releases 1 expired lease":              event.LeasesExpired{Key: key, Count: 1},
		"topic topic0 is durably deleted":                                 event.TopicDeleted{Name: "topic0"},
		"the WAL rejects records until it is reopened: " + boom:           event.WAL{Event: wal.Failed{Err: errBoom}},
	} {
		require.Equal(t, want, say(v))
	}
	spent := waitqueue.Event{Step: waitqueue.TokenSpent, Holder: "n2"}
	require.Equal(t, "the wait queue of t: token spent for n2", say(event.Token{Topic: "t", Event: spent}))
}

func TestLongListsOfOffsetsAreCut(t *testing.T) {
	say := func(ahead ...base.Offset) string {
		var v event.ConsumerSnapshot
		v.State.Ahead = ahead
		_, list, _ := strings.Cut(Event{Event: workload.Event{Event: v}}.words(), "acked ahead ")
		return list
	}
	require.Equal(t, "[]", say())
	require.Equal(t, "[3-5 7 9-10]", say(3, 4, 5, 7, 9, 10))
	var even []base.Offset
	for i := range base.Offset(1000) {
		even = append(even, 2*i)
	}
	require.Equal(t, "[0 2 4 6 8 10 12 14 16 18 20 22 and 988 more]", say(even...))
}

const boom = "boom"

type boomError struct{}

func (boomError) Error() string { return boom }

var errBoom error = boomError{}

func leased(k engine.Key, offset base.Offset, nonce base.Nonce, until env.Instant) engine.Event {
	v := event.Leased{Key: k}
	v.Lease.Offset, v.Lease.Nonce, v.Lease.Expiry = offset, nonce, until
	return v
}

// atRisk returns the violation of a check that has asked the disk about a file.
func atRisk(file string) error {
	subject := model.Subject{Node: "n1", Files: []string{file}}
	return &model.Violation{Invariant: "INV-03", Check: "check/durable", Subject: subject}
}

func TestFileNamesItsPartition(t *testing.T) {
	r := &Recording{}
	r.Result.Err = atRisk("data/topics/scene/p00002/consumer.ahead")
	require.Equal(t, engine.Key{Topic: "scene", Partition: 2}, r.Focus().Key)
}

// The report names the unsynced write or directory entry.
func TestMissing(t *testing.T) {
	const file = "data/ingress/produce/00000000000000000001.wal"
	call := func(at int, op sim.Op, path string) DiskCall {
		return DiskCall{DiskCall: sim.DiskCall{End: env.Instant(time.Duration(at) * time.Second), Machine: "n1", Op: op, Path: path, Text: "ok"}, Who: "n1.1/wal sync#15"}
	}
	missing := func(calls ...DiskCall) string {
		r := &Recording{Disk: calls}
		r.Result.Err = atRisk(file)
		return r.missing(r.Focus())
	}
	require.Equal(t, "ingress/produce/00000000000000000001.wal was last written at 2.000000 by n1.1/wal sync#15, with no completed sync of the file since.",
		missing(call(1, sim.OpSync, file), call(2, sim.OpWrite, file)))
	require.Empty(t, missing(call(1, sim.OpWrite, file), call(2, sim.OpSync, file)), "it was synced, so the cause lies elsewhere")
	require.Contains(t, missing(call(1, sim.OpCreate, file), call(2, sim.OpSync, file)), "no completed sync of its directory")
	require.Empty(t, missing(call(1, sim.OpCreate, file), call(2, sim.OpSyncDir, "data/ingress/produce")))
	require.Empty(t, missing())
	var reported []string
	f := Focus{Subject: model.Subject{Node: "n1", Files: []string{file}}}
	for _, c := range f.fileCalls([]DiskCall{call(1, sim.OpWrite, file), call(2, sim.OpRead, file), call(3, sim.OpWrite, "data/other"), call(4, sim.OpSyncDir, "data/ingress/produce")}) {
		reported = append(reported, c.Op.String())
	}
	require.Equal(t, "write syncdir", strings.Join(reported, " "), "only calls that affect the file are listed")
}

// The report explains an ack that was lost because nothing was written before the crash.
func TestUnwritten(t *testing.T) {
	key := engine.Key{Topic: "topic0", Partition: 1}
	add := func(order int, v engine.Event) Event {
		return Event{Event: workload.Event{At: env.Instant(order * 1e6), Node: "n1", Event: v}, Order: order}
	}
	missing := func(events ...Event) string {
		r := &Recording{Events: events, Crashes: []Crashed{{Crashed: workload.Crashed{At: env.Instant(9e6), Node: "n1"}, Order: 9}}}
		r.Result.Err = errorAt("n1", key, model.Violate("INV-08", "the ack of offset %d came back", model.Offset(4)))
		return r.missing(r.Focus())
	}
	window := func(partition int32) engine.Event {
		v := committer.WindowWritten{}
		v.Key.Topic, v.Key.Partition = key.Topic, partition
		return event.Consumer{Event: v}
	}
	acked := add(2, event.Acked{Key: key, Offset: 4})
	want := "The ack of offset 4 was accepted at 0.002000, but no window was written for topic0/1 before the crash at 0.009000, 7ms later."
	require.Equal(t, want, missing(acked))
	require.Equal(t, want, missing(add(1, window(1)), acked, add(3, window(0)), add(10, window(1))), "before, after, and of another partition")
	require.Empty(t, missing(acked, add(3, window(1))))
	require.Empty(t, missing())
}
