package eventlog

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/cluster/transport/rpc"
	"narad/committer"
	"narad/engine"
	"narad/engine/dispatch"
	"narad/engine/event"
	"narad/internal/base"
	"narad/internal/metastore"
	"narad/internal/record"
	"narad/segment"
	"narad/wal"
)

// lines returns the log output for events at the given level.
func lines(level slog.Level, events ...engine.Event) string {
	var out bytes.Buffer
	l := New(slog.New(slog.NewTextHandler(&out, &slog.HandlerOptions{Level: level})), nil, nil)
	for _, v := range events {
		l.Listen(v)
	}
	l.Close()
	return out.String()
}

// OBS-05, OBS-06, OBS-07, OBS-08: the log lines that the contract specifies, with their attributes.
// Each skipped corrupt offset gets its own line (the log half of OBS-04).
func TestLogLines(t *testing.T) {
	k, ck := engine.Key{Topic: "orders", Partition: 4}, base.Key{Topic: "orders", Partition: 4}
	for _, c := range []struct {
		event engine.Event
		level string
		want  []string
	}{
		{event.FrontierJumped{Key: k, Oldest: 9}, "WARN",
			[]string{`"consumer frontier fell behind retention; skipped to oldest retained offset"`, "topic=orders partition=4", "oldest=9"}},
		{event.RetentionRemoved{Key: k, Segments: 2, Records: 7, Oldest: 9}, "INFO", []string{"topic=orders partition=4 messages=7 segments=2", "oldest=9"}},
		{event.RetentionFailed{Key: k, Err: planted}, "WARN", []string{"topic=orders partition=4", "planted"}},
		{event.Consumer{Event: committer.Abandoned{Key: ck}}, "ERROR", []string{committer.AbandonedText, "topic=orders partition=4"}},
		{event.Consumer{Event: committer.TickLate{Partitions: 3, Took: 2 * time.Second, Interval: 100 * time.Millisecond}}, "WARN",
			[]string{committer.TickLateText, "partitions=3", "flush_took=2s", "interval=100ms"}},
		{event.Consumer{Event: committer.WriteoutLate{Partitions: 3, Oldest: 5 * time.Second, Interval: time.Second}}, "WARN",
			[]string{committer.WriteoutLateText, "partitions=3", "oldest=5s", "durability_interval=1s"}},
		{event.CorruptSkipped{Key: k, Offset: 12, Err: planted}, "ERROR", []string{"lost", "topic=orders partition=4 offset=12", "planted"}},
		{event.Log{Key: k, Event: segment.Poisoned{Err: planted}}, "ERROR", []string{"topic=orders partition=4", "planted"}},
		{event.Log{Key: k, Event: segment.CommitFailed{Err: planted}}, "WARN", []string{"topic=orders partition=4", "planted"}},
		{event.Log{Key: k, Event: segment.Recovered{Gap: 2}}, "ERROR", []string{"offsets=2"}},
		{event.Log{Key: k, Event: segment.Recovered{TailCut: 77}}, "INFO", []string{"bytes=77"}},
		{event.WAL{Event: wal.Failed{Err: planted}}, "ERROR", []string{"500", "planted"}},
		{event.WAL{Event: wal.BatchSynced{Err: planted}}, "ERROR", []string{"planted"}},
		{event.WAL{Event: wal.NamesLost{File: "names", Err: planted}}, "WARN", []string{"file=names", "planted"}},
		{event.ClockMarkIgnored{Err: planted}, "WARN", []string{"clock", "planted"}},
		{event.LeaseTableOpened{Key: k, Report: committer.Report{OffsetErr: planted}}, "WARN", []string{"topic=orders partition=4", "planted"}},
		{event.LeaseTableOpened{Key: k, Report: committer.Report{Slots: damagedSlot(planted)}}, "WARN", []string{"topic=orders partition=4", "planted"}},
		{event.WAL{Event: wal.TailCut{File: "f", Whole: true}}, "WARN", []string{"file=f"}},
		{dispatch.DispatchFailed{Key: k, Records: 5, Err: planted}, "WARN", []string{"messages=5", "planted"}},
		{dispatch.DispatchStalled{Err: planted}, "ERROR", []string{"planted"}},
		{dispatch.SpillBegan{Key: k, Dir: "ingress/parked/x", Err: planted}, "ERROR", []string{"topic=orders partition=4", "repair", "dir=ingress/parked/x", "planted"}},
		{dispatch.SpillBegan{Key: k, Err: dispatch.ErrNotStored}, "WARN", []string{"unavailable"}},
		{dispatch.SpillBegan{Key: k, Err: dispatch.ErrLater}, "WARN", []string{"unavailable"}},
		{dispatch.SpillBegan{Key: k, Dir: "ingress/parked/x"}, "WARN", []string{"topic=orders partition=4", "dir=ingress/parked/x"}},
		{dispatch.SpillDamaged{Key: k, Dir: "d", Damage: wal.Damaged{File: "f", Lost: 2}}, "ERROR", []string{"file=d/f", "messages=2"}},
		{dispatch.SpillFailed{Key: k, Err: planted}, "ERROR", []string{"topic=orders partition=4", "planted"}},
		{event.TopicRefused{Topic: metastore.Topic{Name: "orders"}, Err: planted}, "ERROR", []string{"topic=orders", "planted"}},
		{event.TopicServed{Topic: metastore.Topic{Name: "orders"}}, "INFO", []string{"topic=orders"}},
		{event.Opened{New: true}, "INFO", []string{"data directory initialized"}},
		{event.Opened{}, "INFO", []string{"clean_stop=false"}},
		{dispatch.SpillEnded{Key: k}, "INFO", []string{"topic=orders partition=4"}},
		{dispatch.RerouteBegan{Key: k, To: 5}, "WARN", []string{"partition=4", "to=5"}},
		{dispatch.RerouteEnded{Key: k, To: 5}, "INFO", []string{"partition=4", "to=5"}},
		{dispatch.RedirectFailed{Key: k}, "WARN", []string{"partition=4"}},
		{dispatch.Redirected{Origins: make([]record.Origin, 2)}, "WARN", []string{"messages=2"}},
		{dispatch.SpillDiscarded{Key: k, Records: 7}, "INFO", []string{"topic=orders partition=4", "messages=7"}},
		{event.Consumer{Event: committer.WrittenOut{Key: ck, Err: planted}}, "WARN", []string{"topic=orders partition=4", "planted"}},
		{event.Consumer{Event: committer.WindowWritten{Key: ck, Err: planted}}, "WARN", []string{"planted"}},
		{event.Consumer{Event: committer.Closed{Err: planted}}, "ERROR", []string{"planted"}},
	} {
		name := fmt.Sprintf("%T %+v", c.event, c.event)
		got := lines(slog.LevelInfo, c.event)
		require.Equal(t, 1, strings.Count(got, "\n"), name)
		require.Contains(t, got, "level="+c.level, name)
		for _, want := range c.want {
			require.Contains(t, got, want, name)
		}
	}
	require.Equal(t, 3, strings.Count(lines(slog.LevelInfo, event.CorruptSkipped{}, event.CorruptSkipped{}, event.CorruptSkipped{}), "\n"))
}

// Per-message and per-tick events are logged at debug level.
func TestLogIsQuiet(t *testing.T) {
	often := []engine.Event{
		event.Accepted{}, dispatch.Dispatched{}, dispatch.Recognised{}, dispatch.Rerouted{}, dispatch.Spilled{}, dispatch.SpillDelivered{}, dispatch.Checkpointed{}, event.Leased{}, event.Acked{}, event.LeaseEnded{},
		event.LeasesExpired{}, event.LeaseExtended{}, event.HandleRefused{}, event.PumpPutBack{}, event.LeaseTableOpened{},
		event.WAL{Event: wal.BatchSynced{}}, event.WAL{Event: wal.SegmentRolled{}}, event.WAL{Event: wal.SegmentRemoved{}},
		event.WAL{Event: wal.CheckpointStored{}}, event.WAL{Event: wal.CheckpointSynced{}},
		event.Log{Event: segment.Committed{}}, event.Log{Event: segment.Rolled{}}, event.Log{Event: segment.Recovered{}}, event.Log{Event: segment.Closed{}},
		event.Consumer{Event: committer.TickDone{}}, event.Consumer{Event: committer.WindowWritten{}}, event.Consumer{Event: committer.WrittenOut{}},
		event.Consumer{Event: committer.OffsetFileWritten{}}, event.Consumer{Event: committer.Primed{}}, event.Consumer{Event: committer.Closed{}},
	}
	require.Empty(t, lines(slog.LevelInfo, often...))
	require.Equal(t, len(often), strings.Count(lines(slog.LevelDebug, often...), "level=DEBUG"))
	l := New(slog.New(slog.DiscardHandler), nil, nil)
	defer l.Close()
	var accepted engine.Event = event.Accepted{}
	require.Zero(t, testing.AllocsPerRun(100, func() { l.Listen(accepted) }))
}

// stuckWriter blocks until it is released.
type stuckWriter struct {
	gate chan struct{}
	mu   sync.Mutex
	out  bytes.Buffer
}

func (w *stuckWriter) Write(p []byte) (int, error) {
	<-w.gate
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.out.Write(p)
}

// A blocked log never delays the engine, and reports how many lines it dropped.
func TestLogNeverBlocks(t *testing.T) {
	w := &stuckWriter{gate: make(chan struct{})}
	l := New(slog.New(slog.NewTextHandler(w, nil)), nil, nil)
	for range eventQueue + 100 {
		l.Listen(event.CorruptSkipped{})
	}
	close(w.gate)
	l.Close()
	l.Listen(event.CorruptSkipped{}) // ignored after Close
	require.Regexp(t, `dropped.*lines=(99|100)\b`, w.out.String())
}

// Repeated lines are logged a few times per partition and window, then counted. Other lines are
// unaffected.
func TestLogRepeats(t *testing.T) {
	var got []string
	out := func(x line) { got = append(got, fmt.Sprint(x.text, x.attrs)) }
	left := int64(0)
	r := newRepeats(func(n int64) { left += n })
	at := time.Unix(1000, 0)
	report := func(text string, partition int) {
		r.write(at, line{slog.LevelWarn, text, []any{"topic", "t", "partition", partition, "error", planted}}, out)
	}
	for range 50 {
		report("disk failed", 1)
		report("disk failed", 2)
		report("other", 1)
	}
	require.Len(t, got, 3*repeatEach)
	require.EqualValues(t, 3*(50-repeatEach), left)
	at = at.Add(repeatWindow)
	got = nil
	report("disk failed", 1)
	require.Equal(t, []string{"disk failed[topic t partition 1 error planted repeated 47]", "disk failed[topic t partition 1 error planted]"}, got)
	got = nil
	r.sweep(at, out)
	require.Len(t, got, 2, "messages that stop repeating are also summarized")

	got = nil
	at = at.Add(2 * repeatWindow)
	for partition := range 1000 {
		report("everything failed", partition)
	}
	require.Len(t, got, repeatAll, "a disk with many partitions")
	r.flush(out)
	require.Empty(t, r.windows)

	got = nil
	at = at.Add(repeatWindow)
	for i := range 3 * eventQueue {
		report("more partitions than anybody has", i)
		require.LessOrEqual(t, len(r.windows), eventQueue+1)
	}
}

// Deleting a topic that is in use is routine. It causes no log line about a missing directory.
func TestDeletedTopicLogsNoWarning(t *testing.T) {
	deleted := event.Consumer{Event: committer.Abandoned{Key: base.Key{Topic: "orders"}, Retired: true}}
	require.Empty(t, lines(slog.LevelInfo, deleted))
}

// damagedSlot returns consumer state with one blank and one damaged slot.
func damagedSlot(cause error) (s committer.Slots) {
	s.Slot[0].Err, s.Slot[1].Err = committer.ErrBlank, cause
	return s
}

//lint:ignore ST1012 it stands in many tables
var planted = errors.New("planted")

// A peer's restart takes a line and a count, and hides no failure of a partition itself.
func TestAbsentPeerIsLoggedOnce(t *testing.T) {
	var events []engine.Event
	for p := range int32(100) {
		events = append(events, dispatch.DispatchFailed{Key: engine.Key{Topic: "t", Partition: p}, Err: rpc.ErrNotSent})
	}
	out := lines(slog.LevelInfo, append(events, dispatch.DispatchFailed{Err: planted})...)
	require.Equal(t, 3, strings.Count(out, "\n"), out)
	require.Contains(t, out, "repeated=99")
	require.Contains(t, out, "planted")
}
