package ledger

import (
	"encoding/binary"
	"encoding/hex"
	"hash/crc32"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"narad/env"
	"narad/env/vfs"
	"narad/inflight"
	"narad/internal/record"
)

var sample = State{
	Mark: 40, ClockMs: 5000, WallMs: 1_700_000_000_000,
	Entries: []Entry{{Offset: 3, DueMs: 4000, ArrivedMs: 4000}, {Offset: 39, DueMs: 9000, ArrivedMs: 4500, Failures: 2, Dying: record.Rejected}},
	Runs:    []Run{{ID: 0xabc, Count: 9, Cursor: 2, Low: 5, High: 30, NextMs: 7000, LastMs: 8000}},
}

// received has a durable lease, and an entry whose lease has ended.
var received = State{
	Mark: 40, ClockMs: 5000, WallMs: 1_700_000_000_000,
	Entries: []Entry{
		{Offset: 0, DueMs: 4000, ArrivedMs: 4000, FirstMs: 1_699_999_999_500},
		{Offset: 39, DueMs: 9000, ArrivedMs: -4500, FirstMs: 1_699_999_999_900, Failures: 2},
	},
	Leases: map[int64]Lease{0: {Nonce: 1 << 62, UntilMs: 35_000, VisibilityMs: 30_000, Confirmed: true}},
}

// SQS-10, SQS-13
func TestReceivedEntriesAreStored(t *testing.T) {
	journal := Encode(identity, received)
	require.Equal(t, "4e4c444701000000070000000000000033000000bfbc9b3c50904e80a0abfef962000400d00fd00f00004ebf3eb8940104000001e80780808080808080808001e0d403e0d403024fc80100", hex.EncodeToString(journal))
	s, _, err := Decode(identity, journal)
	require.NoError(t, err)
	require.Equal(t, received, s)

	s, _, err = Decode(0, journal)
	require.NoError(t, err, "an offline tool may not know the identity")
	require.Equal(t, received, s)

	// A wall clock that stands at the epoch leaves a lease without a first receive.
	atEpoch := received
	atEpoch.Entries = []Entry{{Offset: 0, DueMs: 4000, ArrivedMs: 4000}}
	s, _, err = Decode(identity, Encode(identity, atEpoch))
	require.NoError(t, err)
	require.Equal(t, atEpoch, s)

	// A batch that repeats an entry without its lease ends that.
	ended := received
	ended.Leases = nil
	journal, _ = appendBatch(journal, checkpointSum(journal), Batch{State: ended})
	s, _, err = Decode(identity, journal)
	require.NoError(t, err)
	require.Equal(t, ended, s)

	b := new(Run).appendEntry(nil, received.Entries[1])
	require.Equal(t, "2700000000002823000000006ceeffffffff9c67e5cf8b01020000025703c510", hex.EncodeToString(b))
	entries, err := DecodeRun(Run{}, b)
	require.NoError(t, err)
	require.Equal(t, received.Entries[1:], entries)
}

// The format of received entries has 6 bytes for a value. An entry that needs more keeps it, and
// loses its first receive instead.
func TestLimitsOfRunEntries(t *testing.T) {
	large := Entry{Offset: 1 << 50, DueMs: 1, FirstMs: 2}
	b := new(Run).appendEntry(nil, large)
	entries, err := DecodeRun(Run{}, b)
	require.NoError(t, err)
	require.Equal(t, []Entry{{Offset: large.Offset, DueMs: 1}}, entries)

	_, err = DecodeRun(Run{}, slices.Clone(b[:runEntrySize-1]))
	require.ErrorContains(t, err, "checksum")

	b = new(Run).appendEntry(nil, Entry{FirstMs: 1})
	b[18] = 0
	binary.LittleEndian.PutUint32(b[28:], new(Run).checksum(0, b))
	_, err = DecodeRun(Run{}, b)
	require.ErrorContains(t, err, "first receive")
}

func TestQueueRemovesAnySlot(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var q queue
		var want []slot
		for offset, dueMs := range rapid.SliceOfN(rapid.Int64Range(0, 9), 1, 30).Draw(t, "due") {
			q.push(slot{dueMs, int64(offset)})
			want = append(want, slot{dueMs, int64(offset)})
		}
		gone := rapid.IntRange(0, len(want)-1).Draw(t, "gone")
		require.True(t, q.remove(int64(gone)))
		require.False(t, q.remove(int64(gone)))
		want = slices.Delete(want, gone, gone+1)
		slices.SortFunc(want, slot.compare)
		for _, s := range want {
			require.Equal(t, s, q.pop())
		}
		require.Empty(t, q)
	})
}

func TestFormatsAreFrozen(t *testing.T) {
	require.Equal(t, "4e4c44470100000007000000000000002a00000011a82b8250904e80a0abfef96202bc0a00000000000012040a3cb06d807d0406d00fd00f000048bf3ee807040400", hex.EncodeToString(Encode(identity, sample)))
	run := Run{ID: 0xabc}
	require.Equal(t, "27000000000000002823000000000000941100000000000002000001889d640d", hex.EncodeToString(run.appendEntry(nil, sample.Entries[1])))
	require.Equal(t, "ledger-0000000000000abc.run", run.Name())
}

// A flipped bit in the checkpoint is damage. In a batch it could be a torn write, and leaves the
// state before that batch.
func TestDecodeEveryFlip(t *testing.T) {
	checkpoint := Encode(identity, sample)
	journal, _ := appendBatch(checkpoint, binary.LittleEndian.Uint32(checkpoint[headerSize+4:]), Batch{State{Mark: 41}, []int64{3}})
	s, report, err := Decode(identity, journal)
	require.NoError(t, err)
	require.Equal(t, Report{Found: true, Batches: 1}, report)
	require.Equal(t, sample.Entries[1:], s.Entries)
	for bit := range 8 * len(journal) {
		b := slices.Clone(journal)
		b[bit/8] ^= 1 << (bit % 8)
		if s, _, err := Decode(identity, b); bit/8 < len(checkpoint) {
			require.ErrorAs(t, err, new(*DamageError), "bit %d", bit)
		} else {
			require.NoError(t, err)
			require.Equal(t, sample, s, "bit %d", bit)
		}
	}
}

func TestDecodeRunRejectsMisplacedEntries(t *testing.T) {
	run := Run{ID: 1}
	b := run.appendEntry(run.appendEntry(nil, Entry{Offset: 1}), Entry{Offset: 2})
	_, err := DecodeRun(run, b)
	require.NoError(t, err)
	_, err = DecodeRun(run, b[runEntrySize:])
	require.ErrorAs(t, err, new(*DamageError))
	_, err = DecodeRun(Run{ID: 2}, b)
	require.ErrorAs(t, err, new(*DamageError))
}

// FuzzJournal fixes up the checksum of its input, so that it reaches the batch parser. Whatever
// decodes must encode again, and make a ledger that keeps its frontier below its entries.
func FuzzJournal(f *testing.F) {
	f.Add(Encode(identity, sample)[headerSize+batchHead:])
	f.Add(Encode(identity, received)[headerSize+batchHead:])
	f.Fuzz(func(t *testing.T, body []byte) {
		Decode(identity, body)
		b := Encode(identity, State{})[:headerSize]
		sum := crc32.Update(crc32.Checksum(b, castagnoli), castagnoli, body)
		b = binary.LittleEndian.AppendUint32(binary.LittleEndian.AppendUint32(b, uint32(len(body))), sum)
		s, _, err := Decode(identity, append(b, body...))
		if err != nil {
			return
		}
		again, _, err := Decode(identity, Encode(identity, s))
		require.NoError(t, err)
		require.Equal(t, s, again)
		l := New(Options{}, s, inflight.State{Committed: -1})
		l.Stats(s.Mark)
		if len(s.Entries) > 0 {
			require.Less(t, l.Frontier(), s.Entries[0].Offset)
		}
	})
}

func FuzzRun(f *testing.F) {
	f.Add(new(Run).appendEntry(nil, sample.Entries[0]))
	f.Add(new(Run).appendEntry(nil, received.Entries[1]))
	f.Fuzz(func(t *testing.T, b []byte) {
		entries, err := DecodeRun(Run{}, b)
		if err != nil {
			return
		}
		again, run := []byte{}, Run{}
		for _, e := range entries {
			again = run.appendEntry(again, e)
		}
		require.Equal(t, b, again)
	})
}

// RTY-11, RTY-12: Dedup agrees with the definition of a duplicate, also if records are shown again.
func TestDedupAgainstDefinition(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		records, window := rapid.Int64Range(1, 8).Draw(t, "records"), rapid.Int64Range(0, 5).Draw(t, "window")
		d := Dedup{Seed: rapid.Uint64().Draw(t, "seed")}
		var log []Sighting
		for offset := range rapid.Int64Range(1, 40).Draw(t, "length") {
			s := Sighting{Hash: record.Hash{15: rapid.ByteRange(1, 3).Draw(t, "hash")}, Offset: offset, SentMs: rapid.Int64Range(0, 20).Draw(t, "sent")}
			var want []int64
			for _, e := range slices.Backward(log) {
				if e.Hash == s.Hash && e.Offset >= offset-records && max(e.SentMs-s.SentMs, s.SentMs-e.SentMs) <= window {
					want = append(want, e.Offset)
				}
			}
			d.Forget(offset - records)
			for range 2 { // the first commit fails
				d.Truncate(offset)
				require.Equal(t, want, slices.Collect(d.Originals(s, window)))
				d.Add(s)
			}
			log = append(log, s)
			require.LessOrEqual(t, int64(len(d.ring)), 2*(records+1))
		}
	})
}

// A checksum does not make a batch well formed: it may come from a peer, or from another version.
func TestMalformedBatches(t *testing.T) {
	var tail []byte
	decode := func(values ...int64) error {
		var body []byte
		for _, v := range values {
			body = binary.AppendVarint(body, v)
		}
		body = append(body, tail...)
		b := Encode(1, State{})[:headerSize]
		sum := crc32.Update(crc32.Checksum(b, castagnoli), castagnoli, body)
		b = binary.LittleEndian.AppendUint32(b, uint32(len(body)))
		b = binary.LittleEndian.AppendUint32(b, sum)
		_, _, err := Decode(1, append(b, body...))
		return err
	}
	// The mark, two clocks, then the runs, the entries and the settled offsets, each with a count.
	require.NoError(t, decode(5, 0, 0, 0, 0, 1, 4))
	for name, values := range map[string][]int64{
		"negative mark":     {-1, 0, 0, 0, 0, 0},
		"no counts":         {5, 0, 0},
		"cut run":           {5, 0, 0, 1, 0, 0},
		"entry at the mark": {5, 0, 0, 0, 1, 5, 0, 0, 0, 0, 0},
		"ack at the mark":   {5, 0, 0, 0, 0, 1, 5},
		"cut error text":    {5, 0, 0, 0, 0, 0, 4, 9},
		"negative text":     {5, 0, 0, 0, 0, 0, 4, -1},
		"endless runs":      {5, 0, 0, 1 << 60},
		"endless entries":   {5, 0, 0, 0, 1 << 60},
		"negative entries":  {5, 0, 0, 0, -1},
		"endless acks":      {5, 0, 0, 0, 0, 1 << 60},
	} {
		require.ErrorContains(t, decode(values...), "malformed", name)
	}
	tail = []byte{0x80}
	require.ErrorContains(t, decode(5, 0, 0, 0, 0, 0), "malformed", "a cut value")
}

// A search ends at the first sighting that is too old, however often the ID was used before it.
func TestDedupSkipsOldSightings(t *testing.T) {
	var d Dedup
	for i := range int64(3) {
		d.Add(Sighting{Offset: i, SentMs: 10 * i})
	}
	d.at(d.first).SentMs = 30 // a search that got this far would find it
	require.Empty(t, slices.Collect(d.Originals(Sighting{Offset: 3, SentMs: 30}, 1)))
}

func TestLowerDedupLimitForgetsTheOldest(t *testing.T) {
	var d Dedup
	for offset := range int64(7) {
		d.Add(Sighting{Offset: offset})
	}
	d.Limit(4)
	require.Equal(t, 4, d.Size())
	require.Equal(t, []int64{6, 5, 4, 3}, slices.Collect(d.Originals(Sighting{}, 0)))
	d.Forget(7)
	require.Zero(t, d.Size(), "an empty table takes nothing of the budget")
}

// RTY-07: however many messages keep failing without a backoff, the backlog behind them is
// delivered.
func TestFailingMessagesDoNotStarveTheBacklog(t *testing.T) {
	const poison, hw = 20, 200 // more than the lookahead
	l := New(Options{Capacity: 64}, State{}, inflight.State{Committed: -1})
	acked := 0
	for now := env.Instant(0); acked < hw-poison; now = now.Add(time.Millisecond) {
		require.Less(t, now.Sub(0), 2*hw*time.Millisecond, "only %d were acked", acked)
		l.Advance(now)
		if r, needed := l.NextRefill(hw, false); needed {
			l.Intake(r, slices.Repeat([]Arrival{{AgeMs: now.Sub(0).Milliseconds()}}, r.Limit))
		}
		if offset, _ := l.Take(); offset < poison {
			l.Fail(offset, inflight.Retry{})
		} else {
			l.Settle(offset)
			acked++
		}
	}
}

// RTY-05: a record that cannot be read does not restart the delays of those behind it.
func TestUnreadRecordKeepsLaterDelays(t *testing.T) {
	l := New(Options{}, State{}, inflight.State{Committed: -1})
	r, _ := l.NextRefill(2, true)
	l.Intake(r, []Arrival{{Unread: true}, {AgeMs: 60_000, DelayMs: 30_000}})
	require.EqualValues(t, 2, l.Available())
}

// L4: a batch never follows anything but the batch before it.
func TestJournalIsCutWhileOpen(t *testing.T) {
	dir, err := vfs.OS{}.OpenRoot(t.TempDir(), false)
	require.NoError(t, err)
	defer dir.Close()
	j := Journal{Identity: 1}
	require.NoError(t, j.Checkpoint(dir, sample))
	require.NoError(t, vfs.ReplaceFile(dir, JournalName, nil))
	require.Error(t, j.Append(dir, Batch{}))
	require.False(t, j.CanAppend())
}

// RTY-05: a restart counts the wall time that has passed, and ignores a clock that was set back.
func TestClockAcrossRestarts(t *testing.T) {
	s := State{Mark: 1, ClockMs: 1000, WallMs: 50_000, Entries: []Entry{{DueMs: 4000}}}
	for wallMs, left := range map[int64]time.Duration{10_000: 3 * time.Second, 52_001: time.Second} {
		l := New(Options{Now: 77, WallMs: wallMs}, s, inflight.State{Committed: -1})
		require.False(t, l.Advance(env.Instant(77).Add(left-1)))
		require.True(t, l.Advance(env.Instant(77).Add(left)))
	}
}

// RTY-03: a consume that holds the log of a purged topic can reserve offsets that the successor's
// log does not have yet (LOG-19). The intake must still see the records that get them.
func TestOffsetsBeyondTheLogAreNotAdopted(t *testing.T) {
	table := inflight.Restore(inflight.Options{Visibility: time.Minute, MaxInFlight: 8, MaxAckedAhead: 8}, inflight.State{Committed: -1})
	returned, _, _ := table.Reserve(0, 2)
	leased, _, _ := table.Reserve(0, 2)
	table.Release(returned.Offset, returned.Nonce)
	l := New(Options{}, State{}, table.Snapshot(nil))
	table.Track(l, 0)
	table.Release(leased.Offset, leased.Nonce)
	require.Zero(t, l.Snapshot(0, 0).Mark)
	require.Zero(t, l.Available())
}

// INV-07: a corrupt offset that a plain table has skipped stays settled when the table is tracked,
// although no snapshot lists it.
func TestSkippedOffsetsAreNotTakenInAgain(t *testing.T) {
	table := inflight.Restore(inflight.Options{}, inflight.State{Committed: -1})
	table.Reserve(0, 2)
	corrupt, _, _ := table.Reserve(0, 2)
	table.SkipCorrupt(corrupt.Offset, corrupt.Nonce)
	l := New(Options{}, State{}, table.Snapshot(nil))
	table.Track(l, 2)
	require.False(t, l.MayBeOpen(corrupt.Offset))
	require.Equal(t, 1, l.Taken())
}

// L6: while nothing is forwarded, a backlog of failing messages does not fill the memory.
func TestIntakePausesForDyingMessages(t *testing.T) {
	const backlog = 2 * DyingLimit
	l := New(Options{Policy: Policy{MaxDeliveries: 1}, Capacity: MaxCapacity}, State{}, inflight.State{Committed: -1})
	for r, ok := l.NextRefill(backlog, true); ok; r, ok = l.NextRefill(backlog, true) {
		l.Intake(r, make([]Arrival, r.Limit))
		for offset, ok := l.Take(); ok; offset, ok = l.Take() {
			l.Fail(offset, inflight.Retry{})
		}
	}
	require.Equal(t, DyingLimit, l.InMemory())
	require.EqualValues(t, backlog-DyingLimit, l.Stats(backlog).Waiting)

	_, hasRoom := l.RefillTo(backlog - 1)
	require.False(t, hasRoom)

	l.Forwarded([]int64{0})
	_, resumed := l.NextRefill(backlog, false)
	require.True(t, resumed)
}

func TestDyingEntryResumesNoLease(t *testing.T) {
	s := received
	s.Entries = []Entry{{Offset: 0, Dying: record.Rejected}}
	l := New(Options{Policy: Policy{MaxDeliveries: 1}}, s, inflight.State{Committed: -1})
	require.Empty(t, l.Leases())
	require.Len(t, l.Dying(1), 1)
}

// Whatever earlier batches said about an offset, the last one counts.
func TestLastBatchCounts(t *testing.T) {
	var chain Chain
	journal := chain.Checkpoint(identity, State{Mark: 9, Entries: []Entry{{Offset: 3, FirstMs: 1}}})
	for _, b := range []Batch{
		{State: State{Mark: 9, Entries: []Entry{{Offset: 3}}}},
		{State: State{Mark: 9}, Settled: []int64{3, 5}},
		{State: State{Mark: 9, Entries: []Entry{{Offset: 5}}}},
	} {
		data, _ := chain.Batch(b)
		journal = append(journal, data...)
		s, _, err := Decode(identity, journal)
		require.NoError(t, err)
		require.Equal(t, b.State, s)
	}

	// Zeros are a torn tail even if the last checksum happens to be zero too.
	_, _, ok := cutBatch(make([]byte, batchHead), 0)
	require.False(t, ok)
}

func TestJournalOfAnotherVersion(t *testing.T) {
	header := Encode(identity, State{})[:headerSize]
	header[4]++
	journal, _ := appendBatch(header, crc32.Checksum(header, castagnoli), Batch{})
	_, _, err := Decode(identity, journal)
	require.ErrorContains(t, err, "version 1")
}

// Changes take bounded memory while the journal is not written.
func TestUnwrittenChangesBecomeACheckpoint(t *testing.T) {
	l := New(Options{}, State{Mark: 1, Entries: []Entry{{}}}, noAcks)
	for range 5 * MinCapacity {
		l.Take()
		l.Fail(0, inflight.Retry{})
	}
	require.True(t, l.NeedsCheckpoint())
}

func TestIntakeReportsDelays(t *testing.T) {
	var delayed []int64
	l := New(Options{Observe: func(c Change) {
		require.Equal(t, Delayed, c.Kind)
		delayed = append(delayed, c.Offset)
	}}, State{}, noAcks)
	l.Intake(Refill{}, []Arrival{{AgeMs: 50, DelayMs: 10}, {DelayMs: 10}, {}})
	require.Equal(t, []int64{1}, delayed)
}

// RTY-12: a table remembers the same with and without failed commits, even if it shrinks after one.
func TestDedupUndoesAFailedCommit(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var got, want Dedup
		var end int64
		for limit := 16; limit >= 4; limit >>= rapid.IntRange(0, 1).Draw(t, "shrink") {
			got.Limit(limit)
			want.Limit(limit)
			require.LessOrEqual(t, len(got.displaced), limit)
			got.Truncate(end)
			require.Equal(t,
				slices.Collect(want.Originals(Sighting{}, 0)), slices.Collect(got.Originals(Sighting{}, 0)))

			base, fails := end, rapid.Bool().Draw(t, "fails")
			for i := range rapid.Int64Range(1, 20).Draw(t, "records") {
				got.Add(Sighting{Offset: base + i})
				if !fails {
					want.Add(Sighting{Offset: base + i})
					end++
				}
			}
		}
	})
}

func TestDedupLimit(t *testing.T) {
	require.Equal(t, 1024, DedupLimit(nil, 2000))
	require.Equal(t, 512, DedupLimit([]int{4, 4096, 4096}, 2000))
	require.Equal(t, 64, DedupLimit([]int{4096}, 1))
}
