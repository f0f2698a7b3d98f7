package report

import (
	"fmt"
	"reflect"
	"strings"
	"unicode"

	"github.com/dustin/go-humanize/english"

	"narad/cluster/fanout"
	"narad/cluster/group"
	"narad/committer"
	"narad/engine"
	"narad/engine/dispatch"
	"narad/engine/event"
	"narad/engine/ledger"
	"narad/env"
	"narad/inflight"
	"narad/internal/base"
	"narad/segment"
	"narad/wal"
)

// words describes an event in one sentence. It converts instants on the process's clock to true
// time, ignoring drift.
func (e Event) words() string {
	switch v := e.Event.Event.(type) {
	case event.Opened:
		if v.Clean {
			return "the node is serving after a graceful stop"
		}
		if e.Boot <= 1 {
			return "the node is serving for the first time"
		}
		return "the node is serving after an unclean stop"
	case event.TopicCreated:
		return fmt.Sprintf("topic %s is durably created with %s",
			v.Topic.Name, english.Plural(int(v.Topic.Partitions), "partition", ""))
	case event.Accepted:
		return fmt.Sprintf("202 for record %d, destined for %s", v.Seq, part(v.Key))
	case dispatch.Dispatched:
		return fmt.Sprintf("record %d is committed as offset %d of %s", v.Seq, v.Offset, part(v.Key))
	case dispatch.Recognised:
		return fmt.Sprintf("record %d is already stored as offset %d of %s",
			v.Seq, v.Offset, part(v.Key))
	case dispatch.DispatchFailed:
		return fmt.Sprintf("the commit of %d records to %s is unconfirmed: %v",
			v.Records, part(v.Key), v.Err)
	case dispatch.Stored:
		return fmt.Sprintf("%s of %s can be consumed now",
			english.Plural(v.Records, "record", ""), part(v.Key))
	case event.Withheld:
		return fmt.Sprintf("%s leases no message: %s", part(v.Key), whyNot(v.Outcome))
	case event.LimitsSet:
		return fmt.Sprintf("limits of %s: %d in flight, %d acked ahead",
			part(v.Key), v.MaxInFlight, v.MaxAckedAhead)
	case event.Replayed:
		return fmt.Sprintf("offset %d of %s is replayed without a lease", v.Offset, part(v.Key))
	case event.CorruptSkipped:
		return fmt.Sprintf("offset %d of %s cannot be read and is skipped: %v; the frontier is %d",
			v.Offset, part(v.Key), v.Err, v.Committed)
	case event.FrontierJumped:
		return fmt.Sprintf("the frontier of %s jumps from %d past the messages removed by retention; the oldest offset is %d",
			part(v.Key), v.From, v.Oldest)
	case event.TopicDeleted:
		return fmt.Sprintf("topic %s is durably deleted", v.Name)
	case event.TopicPurged:
		return fmt.Sprintf("topic %s is durably purged: incarnation %s replaces %s",
			v.Topic.Name, v.Topic.ID, v.Old)
	case event.TopicAltered:
		return fmt.Sprintf("the settings of topic %s are durably changed", v.Topic.Name)
	case event.DirMarkedStale:
		return fmt.Sprintf("the directory of topic %s is renamed to %s", v.Name, v.Stale)
	case event.DirectoryKept:
		return fmt.Sprintf("the directory of %s is unknown to the metastore and is quarantined as %s",
			v.Name, v.Path)
	case event.StaleRemoved:
		return fmt.Sprintf("the stale directory %s is removed", v.Stale)
	case event.LeaseTableDropped:
		return fmt.Sprintf("the lease table of %s is evicted from memory", part(v.Key))
	case dispatch.Checkpointed:
		return fmt.Sprintf("the checkpoint is %d: every record below it is committed", v.Seq)
	case event.WaiterJoined:
		return fmt.Sprintf("request %d of %s finds no message and waits%s",
			v.Waiter.Seq, v.Waiter.Topic, queueText(v.Waiter))
	case event.WaiterLeft:
		return fmt.Sprintf("request %d of %s leaves without a message", v.Waiter.Seq, v.Waiter.Topic)
	case event.WaiterServed:
		if v.Err != nil {
			return fmt.Sprintf("the pump fails request %d of %s: %v",
				v.Waiter.Seq, v.Waiter.Topic, v.Err)
		}
		return fmt.Sprintf("the pump serves request %d of %s", v.Waiter.Seq, v.Waiter.Topic)
	case event.PumpPass:
		return fmt.Sprintf("the pump looks for messages for the parked requests of %s", v.Topic)
	case event.PumpPutBack:
		return fmt.Sprintf("the pump has no message for request %d of %s, which stays parked",
			v.Waiter.Seq, v.Waiter.Topic)
	case event.Token:
		return fmt.Sprintf("the wait queue of %s: %s for %s", v.Topic, v.Event.Step, v.Event.Holder)
	case event.LeaseTableOpened:
		return fmt.Sprintf("%s is opened: recovered frontier %d, acked ahead %s, high watermark %d",
			part(v.Key), v.State.Committed, ranges(v.State.Ahead), v.HW)
	case event.ConsumerSnapshot:
		return fmt.Sprintf("the committer snapshots %s: frontier %d, acked ahead %s",
			part(v.Key), v.State.Committed, ranges(v.State.Ahead))
	case event.Leased:
		return fmt.Sprintf("offset %d of %s is leased under nonce %s until %v",
			v.Lease.Offset, part(v.Key), nonce(v.Lease.Nonce), e.instant(v.Lease.Expiry))
	case event.Delivered:
		return fmt.Sprintf("offset %d of %s is delivered to the consumer", v.Offset, part(v.Key))
	case event.Acked:
		return fmt.Sprintf("ack of offset %d of %s under nonce %s accepted; the frontier is %d",
			v.Offset, part(v.Key), nonce(v.Nonce), v.Committed)
	case event.LeaseEnded:
		return fmt.Sprintf("the lease of offset %d of %s ends: %v", v.Offset, part(v.Key), v.Cause)
	case event.LeasesExpired:
		return fmt.Sprintf("a lease sweep of %s releases %s",
			part(v.Key), english.Plural(v.Count, "expired lease", ""))
	case event.LeaseExtended:
		return fmt.Sprintf("the lease of offset %d of %s is extended until %v",
			v.Lease.Offset, part(v.Key), e.instant(v.Lease.Expiry))
	case event.HandleRefused:
		return fmt.Sprintf("the handle for offset %d of %s with nonce %s is rejected",
			v.Handle.Offset, part(v.Key), nonce(v.Handle.Nonce))
	case event.LedgerOpened:
		return fmt.Sprintf("the ledger of %s is opened: mark %d, %d entries and %d runs",
			part(v.Key), v.State.Mark, len(v.State.Entries), len(v.State.Runs))
	case event.LedgerChanged:
		return fmt.Sprintf("offset %d of %s %s", v.Offset, part(v.Key), changeWords(v.Change))
	case event.LedgerRead:
		return fmt.Sprintf("the ledger of %s is read for its journal: %d entries are in memory",
			part(v.Key), v.Entries)
	case event.LedgerWritten:
		if v.Checkpoint {
			return fmt.Sprintf("the journal of %s is durable", part(v.Key))
		}
		return fmt.Sprintf("the journal of %s is written to the page cache", part(v.Key))
	case event.LedgerSyncing:
		return fmt.Sprintf("the journal of %s is about to be synced", part(v.Key))
	case event.LedgerSynced:
		return fmt.Sprintf("the journal of %s is durable up to byte %d", part(v.Key), v.Bytes)
	case event.LedgerLost:
		return fmt.Sprintf("the ledger of %s is incomplete (%s): %s", part(v.Key), v.Cause, v.Detail)
	case event.LedgerSpilled:
		return fmt.Sprintf("the ledger of %s moves %d entries and %d older runs to a new run",
			part(v.Key), v.Entries, v.Merged)
	case event.LedgerCut:
		return fmt.Sprintf("the ledger of %s is cut from mark %d to the end of its log, %d",
			part(v.Key), v.Mark, v.HW)
	case event.LedgerFailed:
		return fmt.Sprintf("the ledger of %s fails in its %s: %v", part(v.Key), v.Op, v.Err)
	case event.Forwarding:
		return fmt.Sprintf("offsets %v of %s are about to be produced to %s as dead letters",
			v.Offsets, part(v.Key), v.Target)
	case event.DeadLettered:
		return fmt.Sprintf("offset %d of %s is settled: its dead letter for %s is durable",
			v.Entry.Offset, part(v.Key), v.Target)
	case event.OpenExpired:
		return fmt.Sprintf("retention removes %s of %s",
			english.Plural(int(v.Count), "open message", ""), part(v.Key))
	case event.WAL:
		return walWords(v.Event)
	case event.Log:
		return logWords(v)
	case event.Consumer:
		return consumerWords(v.Event)
	}
	return clusterWords(e.inner())
}

// clusterWords describes the events that involve several nodes.
func clusterWords(v any) string {
	switch v := v.(type) {
	case group.Event:
		text := fmt.Sprintf("group %d, term %d: %s", v.Group+1, v.Term, v.Kind)
		if v.Group < 0 {
			text = fmt.Sprint("all groups: ", v.Kind)
		}
		if v.Err != nil {
			text += ": " + firstLine(v.Err.Error())
		}
		return text
	case event.ReplicaSaved:
		if v.Journal != nil {
			return fmt.Sprintf("the replica of %v saves its ledger: %d bytes", v.Key, len(v.Journal))
		}
		return fmt.Sprintf("the replica of %v saves its acks: frontier %d, acked ahead %s",
			v.Key, v.Acks.Committed, ranges(v.Acks.Ahead))
	case event.PhaseChanged:
		return fmt.Sprintf("%v is now %v", v.Key, v.To)
	case event.PartitionArrived:
		return fmt.Sprintf("%v is assigned to this node", v.Key)
	case event.PartitionLeft:
		return fmt.Sprintf("%v is no longer assigned to this node", v.Key)
	case dispatch.CallBegan:
		verb := "commit"
		if v.Find {
			verb = "look for"
		}
		return fmt.Sprintf("the dispatcher asks the owner of %v to %s records %s",
			keyOf(v), verb, ranges(seqsOf(v.Origins)))
	case dispatch.CallEnded:
		if v.Err != nil {
			return "the dispatcher's call fails: " + v.Err.Error()
		}
		return "the dispatcher's call returns without an error"
	case fanout.Sending:
		return fmt.Sprintf("fan-out sends %s of %v to the child %s",
			span("offset", v.From, v.Below), keyOf(v), v.Child)
	case fanout.Copied:
		return fmt.Sprintf("fan-out has copied %s of %v to the child %s",
			span("offset", v.From, v.Below), keyOf(v), v.Child)
	}
	return fmt.Sprintf("%.200s", plain(v))
}

func changeWords(c ledger.Change) string {
	switch c.Kind {
	case ledger.Delayed:
		return fmt.Sprintf("is due in %d ms", c.DueMs-c.NowMs)
	case ledger.Duplicate:
		return fmt.Sprintf("is dropped as a duplicate of offset %d", c.Original)
	case ledger.Failed:
		return fmt.Sprintf("has failed %s and is due in %d ms",
			english.Plural(int(c.Failures), "time", ""), max(c.DueMs-c.NowMs, 0))
	case ledger.Died:
		return fmt.Sprintf("waits for the dead-letter topic: %v", c.Dying)
	}
	return "is deliverable again, because there is no dead-letter topic"
}

// instant formats the true time at which the process's clock shows t. Events outside a process have
// no clock.
func (e Event) instant(t env.Instant) string {
	if e.Clock != 0 {
		t += e.At - e.Clock
	}
	return clock(t)
}

// whyNot explains why no message was leased.
func whyNot(o inflight.Outcome) string {
	switch o {
	case inflight.Empty:
		return "everything is settled"
	case inflight.InFlightCap:
		return "the in-flight cap is reached"
	case inflight.AheadCap:
		return "the acked-ahead set is full"
	case inflight.AllReserved:
		return "every offset is leased or settled"
	}
	return o.String()
}

// plain describes a value that has no sentence of its own by its type name and fields.
func plain(v any) string {
	value := reflect.ValueOf(v)
	if value.Kind() != reflect.Struct {
		return fmt.Sprint(v)
	}
	var b strings.Builder
	for i, c := range value.Type().Name() {
		if i > 0 && unicode.IsUpper(c) {
			b.WriteByte(' ')
		}
		b.WriteRune(unicode.ToLower(c))
	}
	sep := ": "
	for i := range value.NumField() {
		if !value.Field(i).CanInterface() || value.Type().Field(i).Name == "Incarnation" {
			continue
		}
		field := value.Field(i).Interface()
		if k, ok := field.(engine.Key); ok {
			field = part(k)
		}
		fmt.Fprintf(&b, "%s%s %v", sep, strings.ToLower(value.Type().Field(i).Name), field)
		sep = ", "
	}
	return b.String()
}

// span names the numbers in [from, to).
func span(what string, from, to int64) string {
	if to-from == 1 {
		return fmt.Sprintf("%s %d", what, from)
	}
	return fmt.Sprintf("%ss %d to %d", what, from, to-1)
}

// maxRanges bounds a list of numbers in a sentence.
const maxRanges = 12

// ranges lists numbers with consecutive ones joined, as in "[3-5 7]". It only counts those beyond
// maxRanges.
func ranges[N ~int64 | ~uint64](numbers []N) string {
	var parts []string
	for len(numbers) > 0 && len(parts) < maxRanges {
		n := 1
		for n < len(numbers) && numbers[n] == numbers[n-1]+1 {
			n++
		}
		text := fmt.Sprint(numbers[0])
		if n > 1 {
			text += fmt.Sprint("-", numbers[n-1])
		}
		parts, numbers = append(parts, text), numbers[n:]
	}
	if len(numbers) > 0 {
		parts = append(parts, fmt.Sprintf("and %d more", len(numbers)))
	}
	return "[" + strings.Join(parts, " ") + "]"
}

func part(k engine.Key) string { return fmt.Sprintf("%s/%d", k.Topic, k.Partition) }

// nonce abbreviates a nonce enough to tell it from others.
func nonce(n base.Nonce) string { return fmt.Sprintf("…%04x", uint16(n)) }

func failed(what string, err error) string {
	if err != nil {
		return fmt.Sprintf("%s FAILED: %v", what, err)
	}
	return what
}

func walWords(v wal.Event) string {
	switch v := v.(type) {
	case wal.Recovered:
		if v.First == v.Next {
			return fmt.Sprintf("the WAL is recovered: no records, checkpoint %d", v.Checkpoint)
		}
		return fmt.Sprintf("the WAL is recovered: %s, checkpoint %d",
			span("record", int64(v.First), int64(v.Next)), v.Checkpoint)
	case wal.BatchSynced:
		return failed(fmt.Sprintf("WAL %s: written and reported as synced",
			span("record", int64(v.First), int64(v.Next))), v.Err)
	case wal.CheckpointStored:
		return failed(fmt.Sprintf("checkpoint %d is stored", v.Seq), v.Err)
	case wal.CheckpointSynced:
		return failed(fmt.Sprintf("checkpoint %d is synced", v.Seq), v.Err)
	case wal.TailCut:
		return fmt.Sprintf("a torn tail of %d bytes is truncated from the WAL", v.Bytes)
	case wal.SegmentRolled:
		return fmt.Sprintf("the WAL rolls to a new segment at record %d", v.First)
	case wal.SegmentPrepared:
		return failed("the next WAL segment is preallocated", v.Err)
	case wal.RollFailed:
		return fmt.Sprintf("the WAL cannot roll to a new segment: %v", v.Err)
	case wal.Failed:
		return fmt.Sprintf("the WAL rejects records until it is reopened: %v", v.Err)
	case wal.SegmentRemoved:
		return failed(fmt.Sprintf("the segment with %s is removed",
			span("record", int64(v.First), int64(v.Next))), v.Err)
	}
	return fmt.Sprintf("%T %+v", v, v)
}

func logWords(v event.Log) string {
	at := part(v.Key)
	switch e := v.Event.(type) {
	case segment.Recovered:
		return fmt.Sprintf("the log of %s is recovered: high watermark %d, %d torn bytes truncated",
			at, e.Next, e.TailCut)
	case segment.Committed:
		return fmt.Sprintf("%s of %s: stored, verified and visible", span("offset", e.Base, e.Next), at)
	case segment.CommitFailed:
		return fmt.Sprintf("a commit to %s is unconfirmed and its records stay hidden: %v", at, e.Err)
	case segment.Rolled:
		return fmt.Sprintf("%s rolls to a new segment at offset %d", at, e.Base)
	case segment.Closed:
		return fmt.Sprintf("the log of %s is closed at high watermark %d", at, e.Next)
	case segment.Removed:
		return fmt.Sprintf("retention removes %s of %s; the oldest offset is %d",
			english.Plural(e.Segments, "segment", ""), at, e.Oldest)
	}
	return at + ": " + plain(v.Event)
}

// highWatermark returns the high watermark reported by a log event.
func highWatermark(v event.Log) (hw int64, ok bool) {
	switch e := v.Event.(type) {
	case segment.Recovered:
		return e.Next, true
	case segment.Committed:
		return e.Next, true
	}
	return 0, false
}

func consumerWords(v committer.Event) string {
	switch v := v.(type) {
	case committer.Primed:
		return failed(fmt.Sprintf("consumer.ahead of %s/%d is primed, the anchor is %s",
			v.Key.Topic, v.Key.Partition, slot(v.Anchor)), v.Err)
	case committer.WindowWritten:
		return failed(fmt.Sprintf("window write into slot %d of %s/%d: sequence %d, frontier %d, %d of %d acked ahead",
			v.Slot, v.Key.Topic, v.Key.Partition, v.Sequence, v.Committed, v.Stored, v.Ahead), v.Err)
	case committer.WrittenOut:
		return failed(fmt.Sprintf("writeout: slot %d of %s/%d is the anchor, sequence %d, frontier %d",
			v.Slot, v.Key.Topic, v.Key.Partition, v.Sequence, v.Committed), v.Err)
	case committer.OffsetFileWritten:
		return failed(fmt.Sprintf("consumer.offset of %s/%d holds %d",
			v.Key.Topic, v.Key.Partition, v.Frontier), v.Err)
	case committer.TickDone:
		return failed(fmt.Sprintf("a tick wrote %s in %v",
			english.Plural(v.Partitions, "partition", ""), v.Took), v.Err)
	case committer.Abandoned:
		return fmt.Sprintf("the directory of %s/%d was removed or replaced: its acks are no longer written",
			v.Key.Topic, v.Key.Partition)
	}
	return plain(v)
}

func slot(n int) string {
	if n < 0 {
		return "none"
	}
	return fmt.Sprintf("slot %d", n)
}

// queueText names the queue in which a parked request waits.
func queueText(w event.WaiterID) string {
	if w.Partition == engine.AnyPartition {
		return ", for any partition"
	}
	return fmt.Sprintf(", for partition %d", w.Partition)
}
