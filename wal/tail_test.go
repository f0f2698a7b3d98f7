package wal

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/env/vfs"
	"narad/internal/record"
	"narad/internal/testutil/testsize"
)

// segmentOf encodes records numbered from first.
func segmentOf(first uint64, payloads ...string) (b []byte) {
	for i, p := range payloads {
		b = record.AppendWALFrame(b, first+uint64(i), []byte(p))
	}
	return b
}

func samplePayloads() (payloads []string) {
	for i := range 6 {
		payloads = append(payloads, strings.Repeat(fmt.Sprintf("<%d>", i), 1+i*3))
	}
	return payloads
}

// requireSame opens the log twice and requires the same contents both times.
func requireSame(t *testing.T, r *rig, want []string) {
	t.Helper()
	for range 2 {
		l := r.open(Options{})
		got, _ := readAll(t, l, 1)
		require.Equal(t, want, got)
		require.NoError(t, l.Close())
	}
}

// WAL-30: wherever the file ends, complete frames are recovered and the rest is truncated.
func TestTruncatedAtEveryByte(t *testing.T) {
	payloads := samplePayloads()
	whole := segmentOf(1, payloads...)
	frames, end := 0, 0
	for size := range len(whole) + 1 {
		if size == end+record.WALHeaderSize+len(payloads[min(frames, 5)]) {
			end = size
			frames++
		}
		r := writeLog(t, map[string][]byte{SegmentName(1): whole[:size]})
		requireSame(t, r, append([]string(nil), payloads[:frames]...))
		require.EqualValues(t, end, len(r.contents()[SegmentName(1)]))
		cuts := eventsOf[TailCut](r)
		if size == end {
			require.Empty(t, cuts)
			continue
		}
		require.Len(t, cuts, 1)
		require.Equal(t, TailCut{File: SegmentName(1), Offset: int64(end), Bytes: int64(size - end), Cause: cuts[0].Cause}, cuts[0])
		require.ErrorIs(t, cuts[0].Cause, record.ErrShort)
	}
}

// A corrupt byte loses only its record, which is reported. Only a last frame that seems to be longer
// than the file looks like a torn write.
func TestEveryByteFlipped(t *testing.T) {
	payloads := samplePayloads()
	whole := segmentOf(1, payloads...)
	lastFrame := len(whole) - len(payloads[5]) - record.WALHeaderSize
	for i := range whole {
		if !sample(i, 7, 1) {
			continue
		}
		for _, flip := range []byte{0x01, 0x10, 0x80, 0xff} {
			b := bytes.Clone(whole)
			b[i] ^= flip
			r := writeLog(t, map[string][]byte{SegmentName(1): b})
			if h, _ := record.ParseWALHeader(b[lastFrame:]); lastFrame+h.Size() > len(b) {
				requireSame(t, r, payloads[:5])
				continue
			}
			if i >= lastFrame {
				requireLost(t, r, Options{}, payloads, 6)
				continue
			}
			requireLost(t, r, Options{End: 7}, payloads, recordAt(payloads, i))
			found := eventsOf[Damaged](r)[0]
			require.Equal(t, SegmentName(1), found.File)
			require.LessOrEqual(t, found.Offset, int64(i))
			require.Greater(t, found.Offset+found.Bytes, int64(i))
			require.ErrorIs(t, found.Cause, errLaterFrame)
			require.Contains(t, segmentsOf(r), SegmentName(1), "its other records are still needed")
		}
	}
}

func segmentsOf(r *rig) []string {
	return slices.DeleteFunc(r.names(), func(s string) bool { return !strings.HasSuffix(s, ".wal") })
}

func TestClassifyTail(t *testing.T) {
	two, long := segmentOf(2, "two"), segmentOf(9, strings.Repeat("x", 999))
	hasMagic := segmentOf(1, "abcdNWAL and more")
	binary.BigEndian.PutUint32(hasMagic[16:], crc32.ChecksumIEEE([]byte("abcd")))
	junk := []byte(strings.Repeat("?", minFrame))
	for _, tt := range []struct {
		name string
		rest []byte // where record 1 should be
		want error
	}{
		{"wrong number", slices.Concat(segmentOf(9, "one"), two), errLaterFrame},
		{"wrong number and length", slices.Concat(long[:30], two), errLaterFrame},
		{"a frame too far ahead", slices.Concat(junk, long), nil},
		{"checksum matches up to no frame", hasMagic[:len(hasMagic)-1], nil},
		{"many frames that end past the file", slices.Concat(junk, decoys(1<<17)), nil},
	} {
		_, err := classifyTail(tt.rest, 0, 1, int64(len(tt.rest)), anyStamp)
		require.Equal(t, tt.want, err, tt.name)
	}
}

// Zeros are a torn write, except in a prepared segment, where the write ends at them.
func TestSizeOfTornWrite(t *testing.T) {
	torn := segmentOf(1, strings.Repeat("x", 2000))[:1500]
	for _, b := range [][]byte{make([]byte, len(torn)), preparedSegment(torn, 5000)} {
		r := writeLog(t, map[string][]byte{SegmentName(1): b})
		requireSame(t, r, nil)
		require.Len(t, eventsOf[TailCut](r), 1)
		require.EqualValues(t, len(torn), eventsOf[TailCut](r)[0].Bytes)
	}
}

func TestDirectoriesAreIgnored(t *testing.T) {
	r := writeLog(t, map[string][]byte{SegmentName(1): segmentOf(1, "one")})
	require.NoError(t, r.dir().Mkdir("backup.wal"))
	requireSame(t, r, []string{"one"})
}

// A corrupt length shifts the next frame's position. The log detects every such change.
func TestEveryLengthChanged(t *testing.T) {
	payloads := samplePayloads()
	whole := segmentOf(1, payloads...)
	at, impossible := record.WALHeaderSize+len(payloads[0])+4, 0
	for i := at; i < at+4; i++ {
		for flip := 1; flip < 256; flip += testsize.Pick(17, 3, 1) {
			b := bytes.Clone(whole)
			b[i] ^= byte(flip)
			files := map[string][]byte{SegmentName(1): b}
			_, err := writeLog(t, files).tryOpen(Options{})
			if err != nil {
				require.ErrorIs(t, err, errDisproved)
			} else {
				impossible++
			}
			requireLost(t, writeLog(t, files), Options{End: 7}, payloads, 2)
		}
	}
	require.Less(t, impossible, 600, "an impossible length is not a torn write either")
}

// Corruption in a sealed segment loses only the records it touches. A file that ends early on a
// frame boundary is rejected, because the missing frames may exist elsewhere.
func TestDamageInEarlierSegment(t *testing.T) {
	payloads := samplePayloads()
	first := segmentOf(1, payloads...)
	second := segmentOf(7, payloads...)
	both := append(append([]string(nil), payloads...), payloads...)
	try := func(first []byte) *rig {
		return writeLog(t, map[string][]byte{SegmentName(1): first, SegmentName(7): second})
	}
	refused := func(r *rig) {
		before := r.contents()
		_, err := r.tryOpen(Options{})
		var corrupt *CorruptError
		require.ErrorAs(t, err, &corrupt)
		require.Equal(t, before, r.contents())
	}
	for cut := range first {
		from := recordAt(payloads, cut)
		if cut > 0 && recordAt(payloads, cut-1) < from {
			refused(try(first[:cut]))
			continue
		}
		var lost []uint64
		for seq := from; seq < 7; seq++ {
			lost = append(lost, seq)
		}
		requireLost(t, try(first[:cut]), Options{}, both, lost...)
	}
	for i := range first {
		if !sample(i, 7, 1) {
			continue
		}
		b := bytes.Clone(first)
		b[i] ^= 0x10
		requireLost(t, try(b), Options{}, both, recordAt(payloads, i))
	}
	short := segmentOf(1, payloads[:4]...)
	short[len(short)-1] ^= 1 // so the file does not end after a valid frame
	requireLost(t, try(short), Options{}, both, 4, 5, 6)
	refused(try(append(bytes.Clone(first), segmentOf(7, "x")...)))
	requireSame(t, try(first), both)
}

func TestChain(t *testing.T) {
	payloads := samplePayloads()
	point := func(seq uint64) []byte { return binary.BigEndian.AppendUint64(nil, seq) }
	segment := func(first uint64) []byte { return segmentOf(first, payloads...) }
	tests := []struct {
		name       string
		files      map[string][]byte
		cause      error // nil if Open succeeds
		file       string
		first      uint64
		next       uint64
		checkpoint uint64
		lowered    bool
		lost       uint64
	}{
		{name: "nothing", first: 1, next: 1, checkpoint: 1},
		{name: "only a checkpoint", files: map[string][]byte{"checkpoint": point(1)}, first: 1, next: 1, checkpoint: 1},
		{name: "only a later checkpoint", files: map[string][]byte{"checkpoint": point(2)}, cause: errAhead, file: "checkpoint"},
		{name: "no checkpoint", files: map[string][]byte{SegmentName(7): segment(7)}, first: 7, next: 13, checkpoint: 7},
		{name: "empty checkpoint", files: map[string][]byte{SegmentName(7): segment(7), "checkpoint": nil}, first: 7, next: 13, checkpoint: 7},
		{name: "checkpoint of zeros", files: map[string][]byte{SegmentName(7): segment(7), "checkpoint": point(0)}, first: 7, next: 13, checkpoint: 7},
		{name: "checkpoint of 7 bytes", files: map[string][]byte{SegmentName(7): segment(7), "checkpoint": point(9)[:7]}, first: 7, next: 13, checkpoint: 7},
		{name: "checkpoint at the end", files: map[string][]byte{SegmentName(7): segment(7), "checkpoint": point(13)}, first: 7, next: 13, checkpoint: 13},
		{name: "checkpoint beyond the end", files: map[string][]byte{SegmentName(7): segment(7), "checkpoint": point(14)}, cause: errAhead, file: "checkpoint"},
		{name: "checkpoint below the oldest", files: map[string][]byte{SegmentName(7): segment(7), "checkpoint": point(3)}, first: 7, next: 13, checkpoint: 7, lowered: true},
		{name: "gap", files: map[string][]byte{SegmentName(1): segment(1), SegmentName(13): segment(13)}, cause: errChain, file: SegmentName(13)},
		{name: "gap below the checkpoint", files: map[string][]byte{SegmentName(1): segment(1), SegmentName(13): segment(13), "checkpoint": point(14)}, first: 13, next: 19, checkpoint: 14},
		{name: "damage below the checkpoint", files: map[string][]byte{SegmentName(1): {1, 2, 3}, SegmentName(7): segment(7), "checkpoint": point(7)}, first: 7, next: 13, checkpoint: 7},
		{
			name:  "implausible gap",
			files: map[string][]byte{SegmentName(1): nil, SegmentName(maxLostRecords + 2): nil},
			cause: errChain,
			file:  SegmentName(1),
		},
		{name: "overlap", files: map[string][]byte{SegmentName(1): segment(1), SegmentName(6): segment(6)}, cause: errChain, file: SegmentName(6)},
		{name: "empty last segment", files: map[string][]byte{SegmentName(1): segment(1), SegmentName(7): nil}, first: 1, next: 7, checkpoint: 1},
		{name: "only an empty segment", files: map[string][]byte{SegmentName(9): nil, "checkpoint": point(9)}, first: 9, next: 9, checkpoint: 9},
		{name: "leftovers", files: map[string][]byte{
			SegmentName(7): segment(7), "next-segment.prep": make([]byte, 100), "checkpoint.tmp": {1}, SegmentName(13) + ".tmp": nil,
			"notes.txt": []byte("stay")}, first: 7, next: 13, checkpoint: 7},
		{name: "misnamed segment", files: map[string][]byte{SegmentName(7): segment(7), "13.wal": segment(13)}, cause: errName, file: "13.wal"},
		{name: "segment with another's name", files: map[string][]byte{SegmentName(7): segment(7), SegmentName(13): segment(7)}, first: 7, next: 19, checkpoint: 7, lost: 6},
		{name: "another magic", files: map[string][]byte{SegmentName(1): []byte(strings.Repeat("what is this? ", 9))}, first: 1, next: 1, checkpoint: 1},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			r := writeLog(t, tt.files)
			before := r.contents()
			l, err := r.tryOpen(Options{})
			if tt.cause != nil {
				var corrupt *CorruptError
				require.ErrorAs(t, err, &corrupt)
				require.Equal(t, tt.file, corrupt.File)
				require.ErrorIs(t, err, tt.cause)
				require.Equal(t, before, r.contents())
				return
			}
			require.NoError(t, err)
			require.Equal(t, tt.next, l.Next())
			stored, durable := l.Checkpoint()
			require.Equal(t, tt.checkpoint, stored)
			require.Equal(t, tt.checkpoint, durable)
			recovered := eventsOf[Recovered](r)[0]
			require.Equal(t, tt.lowered, recovered.Lowered)
			require.Equal(t, tt.first, recovered.First)
			_, next := readAll(t, l, tt.first)
			require.Equal(t, tt.next, next+tt.lost)
			first, err := l.Append([]byte("more"))
			require.NoError(t, err)
			require.Equal(t, tt.next, first)
			require.NoError(t, l.Close())
			for _, name := range r.names() {
				require.NotContains(t, name, ".tmp")
				require.NotEqual(t, "next-segment.prep", name)
			}
			if tt.files["notes.txt"] != nil {
				require.Contains(t, r.names(), "notes.txt")
			}
		})
	}
}

// A power loss may keep later sectors of a write and lose earlier ones. None of its frames was
// acknowledged, so the log opens without them. Every subset of lost sectors is tried, at several
// alignments.
func TestLostSectors(t *testing.T) {
	for _, lead := range []int{1, 200, 491, 492, 493, 500, 511, 512 - record.WALHeaderSize, 600} {
		durable := segmentOf(1, strings.Repeat("d", lead))
		batch := segmentOf(2, strings.Repeat("a", 700), strings.Repeat("b", 30), strings.Repeat("c", 400), strings.Repeat("e", 900))
		whole := append(bytes.Clone(durable), batch...)
		firstSector := len(durable) / vfs.SectorSize
		sectors := (len(whole)+vfs.SectorSize-1)/vfs.SectorSize - firstSector
		for lost := range 1 << sectors {
			if !sample(lost, 7, 1) {
				continue
			}
			b := bytes.Clone(whole)
			firstLost := len(whole)
			for s := range sectors {
				if lost&(1<<s) == 0 {
					continue
				}
				from := max(len(durable), (firstSector+s)*vfs.SectorSize)
				clear(b[from:min(len(b), (firstSector+s+1)*vfs.SectorSize)])
				firstLost = min(firstLost, from)
			}
			files := [][]byte{b, preparedSegment(b, len(b)), preparedSegment(b, len(b)+lead%40), preparedSegment(b, 5000)}
			for i, file := range files[:min(len(files), testsize.Pick(1, 1, 1+lead%4+lost%2, 4))] {
				r := writeLog(t, map[string][]byte{SegmentName(1): file})
				l, err := r.tryOpen(Options{})
				require.NoError(t, err, "%d bytes before, lost sectors %b, file %d", lead, lost, i)
				require.GreaterOrEqual(t, l.Next(), uint64(2))
				got, _ := readAll(t, l, 1)
				require.Equal(t, strings.Repeat("d", lead), got[0])
				require.NoError(t, l.Close())
				size := len(r.contents()[SegmentName(1)])
				require.Equal(t, string(whole[:size]), r.contents()[SegmentName(1)])
				if lost != 0 {
					require.LessOrEqual(t, size, firstLost+vfs.SectorSize)
				} else {
					require.Equal(t, len(whole), size)
				}
			}
		}
	}
}

// A zeroed sector further back than one write can reach is corruption, not a torn write.
func TestHoleFarBackIsDamage(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	payloads := []string{"first", strings.Repeat("y", 2000), strings.Repeat("x", record.MaxWALRecord)}
	b := segmentOf(1, payloads...)
	clear(b[512:1024])
	requireLost(t, writeLog(t, map[string][]byte{SegmentName(1): b}), Options{}, payloads, 2)
}

// A payload made of frames with the very next sequence numbers must not stop the log from opening,
// wherever its own frame is torn.
func TestPayloadResemblingFrames(t *testing.T) {
	evil := string(segmentOf(3, "three", "four")) + strings.Repeat("-", 13) + string(segmentOf(3, "three again"))
	whole := segmentOf(1, "one", evil)
	start := len(segmentOf(1, "one"))
	for size := start; size < len(whole); size++ {
		r := writeLog(t, map[string][]byte{SegmentName(1): whole[:size]})
		l, err := r.tryOpen(Options{})
		require.NoError(t, err, "torn at %d", size)
		require.EqualValues(t, 2, l.Next())
		require.NoError(t, l.Close())
	}
	// A corrupt but complete last frame still loses only itself.
	b := bytes.Clone(whole)
	b[len(b)-1] ^= 1
	r := writeLog(t, map[string][]byte{SegmentName(1): b})
	requireLost(t, r, Options{}, []string{"one", evil}, 2)
	// So does one with a real frame after it.
	b = record.AppendWALFrame(b, 3, []byte("real"))
	requireLost(t, writeLog(t, map[string][]byte{SegmentName(1): b}), Options{}, []string{"one", evil, "real"}, 2)
}

// The only payload that can fake a corrupt length is one whose prefix was crafted to have the
// checksum of the whole, followed by the next frame. Rejecting the log loses nothing and stores no
// forged message.
func TestForgedProofIsRefused(t *testing.T) {
	evil := append([]byte("abcd"), segmentOf(3, "three")...)
	evil = append(evil, "0000 and more"...)
	forgeCRC(evil, len("abcd")+len(segmentOf(3, "three")), crc32.ChecksumIEEE(evil[:4]))
	whole := segmentOf(1, "one")
	whole = record.AppendWALFrame(whole, 2, evil)
	r := writeLog(t, map[string][]byte{SegmentName(1): whole[:len(whole)-2]})
	_, err := r.tryOpen(Options{})
	require.ErrorIs(t, err, errLaterFrame)
	require.ErrorIs(t, err, errDisproved)
	r = writeLog(t, map[string][]byte{SegmentName(1): whole})
	requireSame(t, r, []string{"one", string(evil)})
}

// forgeCRC sets the four bytes at index at so that b has checksum want, using the linearity of
// CRC-32.
func forgeCRC(b []byte, at int, want uint32) {
	four := b[at : at+4]
	clear(four)
	base := crc32.ChecksumIEEE(b)
	var rows [32][2]uint64 // each bit's effect, and the bit itself
	for i := range 32 {
		binary.LittleEndian.PutUint32(four, 1<<i)
		rows[i] = [2]uint64{uint64(crc32.ChecksumIEEE(b) ^ base), 1 << i}
	}
	need, bits := uint64(base^want), uint64(0)
	for col := range 32 {
		pivot := -1
		for i := col; i < 32; i++ {
			if rows[i][0]>>col&1 == 1 {
				pivot = i
				break
			}
		}
		rows[col], rows[pivot] = rows[pivot], rows[col]
		for i := range 32 {
			if i != col && rows[i][0]>>col&1 == 1 {
				rows[i][0] ^= rows[col][0]
				rows[i][1] ^= rows[col][1]
			}
		}
	}
	for col := range 32 {
		if need>>col&1 == 1 {
			bits ^= rows[col][1]
		}
	}
	binary.LittleEndian.PutUint32(four, uint32(bits))
}

// Data crafted to look like many long frames must not make Open take forever.
func TestSearchIsBounded(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	const size = 8 << 20
	rest := make([]byte, size)
	for at := 0; at+record.WALHeaderSize <= size/2; at += record.WALHeaderSize {
		copy(rest[at:], "NWAL")
		binary.BigEndian.PutUint32(rest[at+4:], size/2-100)
		binary.BigEndian.PutUint64(rest[at+8:], 2)
	}
	rest[0] = 'X' // the header of the damaged frame
	_, err := classifyTail(rest, 0, 1, size, anyStamp)
	require.ErrorIs(t, err, errUndecided)

	search := frameSearch{rest: segmentOf(1, "one", "two"), seq: 1, budget: len("two") - 1}
	require.False(t, search.find(1), "the frame that exceeds the budget is not checked")
}

// A checksum that matches more bytes than a record can have does not disprove a length.
func TestProofIsNoLongerThanARecord(t *testing.T) {
	for _, size := range []int{maxUnsynced, maxUnsynced + 1} {
		rest := append(make([]byte, size), segmentOf(2, "two")...)
		h := record.WALHeader{Checksum: crc32.ChecksumIEEE(rest[record.WALHeaderSize:size])}
		search := frameSearch{rest: rest, seq: 1, budget: searchBudget}
		require.Equal(t, size == maxUnsynced, search.lengthDisproved(h))
	}
}

// A running node may trim the segment that a tool is inspecting.
func TestInspectRestOfAShrunkFile(t *testing.T) {
	rest, err := InspectRest(strings.NewReader("frames"), 6, 1000)
	require.NoError(t, err)
	require.True(t, rest.Zeros)
}

func TestParseSegmentName(t *testing.T) {
	for _, name := range []string{"", ".wal", "1.wal", "+0000000000000000001.wal", "-0000000000000000001.wal", "0000000000000000000x.wal",
		"00000000000000000001", "000000000000000000001.wal", "00000000000000000001.wal.tmp", "99999999999999999999.wal", "0_00000000000000001a.wal"} {
		_, ok := ParseSegmentName(name)
		require.False(t, ok, name)
	}
	for _, first := range []uint64{0, 1, 1<<64 - 1} {
		got, ok := ParseSegmentName(SegmentName(first))
		require.True(t, ok)
		require.Equal(t, first, got)
	}
}

// readAround returns the records on either side of corrupt ranges. Their frames must be in segment.
func readAround(t *testing.T, l *Log, from uint64, segment []byte) (payloads []string) {
	r := l.NewReader(from)
	defer r.Close()
	for {
		seq, payload, ok, err := r.Next()
		require.NoError(t, err)
		if !ok {
			return payloads
		}
		_, segment, ok = bytes.Cut(segment, segmentOf(seq, string(payload)))
		require.True(t, ok, "record %d is invented", seq)
		payloads = append(payloads, string(payload))
	}
}

func FuzzOpen(f *testing.F) {
	payloads := samplePayloads()
	f.Add(segmentOf(1, payloads...), binary.BigEndian.AppendUint64(nil, 3))
	f.Add(segmentOf(1, "one", string(segmentOf(3, "three")))[:60], []byte{})
	f.Add([]byte("NWAL\x00\xff\xff\xff\x00\x00\x00\x00\x00\x00\x00\x01\x00\x00\x00\x00NWAL"), []byte{0})
	f.Add(make([]byte, 2000), []byte{})
	f.Fuzz(func(t *testing.T, segment, point []byte) {
		files := map[string][]byte{SegmentName(1): segment}
		if len(point) > 0 {
			files[checkpointName] = point
		}
		r := writeLog(t, files)
		before := r.contents()
		l, err := r.tryOpen(Options{})
		if err != nil {
			var corrupt *CorruptError
			require.True(t, errors.As(err, &corrupt), "%v", err)
			require.Equal(t, before, r.contents())
			return
		}
		l.mu.Lock()
		damaged := l.segments[0].first > 1 || len(l.segments[0].damaged()) > 0
		l.mu.Unlock()
		if damaged { // corruption loses only the records it touches (W7)
			from, _ := l.Checkpoint()
			got := readAround(t, l, from, segment)
			require.NoError(t, l.Close())
			l, err = r.tryOpen(Options{})
			require.NoError(t, err)
			require.Equal(t, got, readAround(t, l, from, segment))
			require.NoError(t, l.Close())
			return
		}
		got, next := readAll(t, l, 1)
		require.Equal(t, l.Next(), next)
		require.NoError(t, l.Close())
		kept := segmentOf(1, got...)
		require.True(t, bytes.HasPrefix(segment, kept), "nothing is invented")
		require.Equal(t, string(kept), r.contents()[SegmentName(1)])
		requireSame(t, r, got)
	})
}
