package salvage

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/env/vfs"
	"narad/internal/base"
	"narad/internal/metastore"
	"narad/internal/record"
	"narad/segment"
)

const (
	oldID, newID = "0123456789abcdef", "fedcba9876543210"

	served       = "topics/jobs/p00000"
	firstSegment = "/00000000000000000000.log"
)

// files is the contents of a data directory, by path.
type files map[string][]byte

// open writes the files, and opens the directory dir among them.
func (f files) open(t *testing.T, dir string) (root vfs.Dir, rootPath string) {
	top := t.TempDir()
	for name, data := range f {
		name = filepath.Join(top, name)
		require.NoError(t, os.MkdirAll(filepath.Dir(name), 0o755))
		require.NoError(t, os.WriteFile(name, data, 0o644))
	}
	root, err := vfs.OS{}.OpenRoot(filepath.Join(top, dir), false)
	require.NoError(t, err)
	t.Cleanup(func() { root.Close() })
	return root, filepath.ToSlash(filepath.Join(top, dir))
}

func noMetadata(string) *metastore.State { return nil }

// readAll salvages every log in and below dir.
func (f files) readAll(t *testing.T, dir, topic string) ([]string, Counts) {
	root, rootPath := f.open(t, dir)
	logs, err := Logs(root, rootPath, noMetadata)
	require.NoError(t, err)
	return read(t, root, logs, topic)
}

// readKept salvages what the node does not serve.
func (f files) readKept(t *testing.T) ([]string, Counts) {
	root, rootPath := f.open(t, ".")
	items, err := Kept(root, noMetadata)
	require.NoError(t, err)
	var all []Item
	for _, item := range items {
		logs, err := item.Logs(root, rootPath, noMetadata)
		require.NoError(t, err)
		all = append(all, logs...)
	}
	return read(t, root, all, "")
}

func read(t *testing.T, root vfs.Dir, logs []Item, topic string) (payloads []string, _ Counts) {
	r := Reader{
		Root: root, Topic: topic, State: &metastore.State{},
		Visit: func(m Message) error {
			payloads = append(payloads, string(m.Payload))
			return nil
		},
		Progress: func(int64) {},
		Failed:   func(err error) { t.Error(err) },
	}
	for _, log := range logs {
		if r.Wants(log) {
			require.NoError(t, r.Read(log))
		}
	}
	return payloads, r.Counts
}

func logFrame(offset int64, payload string) []byte {
	return record.AppendFrame(nil, offset, record.AppendRecord(nil, nil, 1, []byte(payload)))
}

func walFile(first int) string { return fmt.Sprintf("ingress/produce/%020d.wal", first) }

// walFrames returns produces to the topic jobs. The payload "rotten" fails its checksum.
func walFrames(id base.Incarnation, first uint64, payloads ...string) (b []byte) {
	for i, payload := range payloads {
		p := record.Produce{Topic: "jobs", Incarnation: id, CreatedMs: 1, Payload: []byte(payload)}
		b = record.AppendWALFrame(b, first+uint64(i), record.AppendProduce(nil, p))
	}
	return bytes.ReplaceAll(b, []byte("rotten"), []byte("ROTTEN"))
}

func TestLogWithAGapAndAMisplacedFrame(t *testing.T) {
	tombstone := record.AppendRecordFields(nil, nil, 1, record.Record{}.Tombstone(nil, false).Fields, nil)
	misplaced := slices.Concat(logFrame(4, "b"), logFrame(4, "b"), logFrame(5, "c"))
	got, counts := files{
		served + firstSegment:                record.AppendFrame(logFrame(0, "a"), 1, tombstone),
		served + "/00000000000000000004.log": misplaced,
	}.readAll(t, served, "jobs")
	require.Equal(t, []string{"a", "b", "c"}, got)
	require.Equal(t, Counts{Unacked: 3, Settled: 1, Corrupt: 2}, counts)
}

func TestLogWithoutSegmentsCountsAsMissing(t *testing.T) {
	bounds := make([]byte, vfs.SectorSize)
	segment.PutBounds(bounds, segment.Bounds{Identity: 1, End: 5})
	_, counts := files{served + "/" + segment.BoundsFile: bounds}.readAll(t, ".", "")
	require.Equal(t, Counts{Corrupt: 5}, counts)
}

func TestWALWithAGapAndACorruptRecord(t *testing.T) {
	got, counts := files{
		walFile(1): walFrames(oldID, 1, "a", "rotten", "b"),
		walFile(5): walFrames(oldID, 5, "c"),
	}.readAll(t, ".", "")
	require.Equal(t, []string{"a", "b", "c"}, got)
	require.Equal(t, Counts{Unacked: 3, Corrupt: 2}, counts)
}

func TestLostBytesAreReadPastTheDamage(t *testing.T) {
	lost := walFrames(oldID, 7, "corrupt header", "rotten", "behind the damage")
	lost[0] ^= 4
	got, counts := files{"ingress/produce/1.lost": lost}.readKept(t)
	require.Equal(t, []string{"corrupt header", "behind the damage"}, got)
	require.EqualValues(t, 1, counts.Corrupt)
}

func TestDeletedTopicIsIgnored(t *testing.T) {
	got, _ := files{"topics/old.stale-" + oldID + "/p00000" + firstSegment: logFrame(0, "a")}.readAll(t, ".", "")
	require.Empty(t, got)
}

func TestOtherTopicsAreIgnored(t *testing.T) {
	f := files{served + firstSegment: logFrame(0, "a"), walFile(1): walFrames(oldID, 1, "b")}
	got, _ := f.readAll(t, ".", "jobs")
	require.Equal(t, []string{"a", "b"}, got)
	got, _ = f.readAll(t, ".", "other")
	require.Empty(t, got)
}

func TestKeptTopicIncludesItsPartOfTheWAL(t *testing.T) {
	got, _ := files{
		"topics/jobs.kept-" + oldID + "/p00000" + firstSegment: logFrame(0, "stored"),

		served + firstSegment: logFrame(0, "served"),
		walFile(1):            walFrames(oldID, 1, "undispatched"),
		walFile(2):            walFrames(newID, 2, "served"),
	}.readKept(t)
	require.ElementsMatch(t, []string{"stored", "undispatched"}, got)
}

func TestKeptFindsEveryKind(t *testing.T) {
	want := map[string]Kind{
		"ingress/produce/1.lost":             KindWALBytes,
		"topics/t/p00002/ledger.quarantined": KindLedger,
		"raft/fsm.db.damaged":                KindDamaged,
		"raft.before":                        KindBefore,
		"metastore.imported":                 KindImported,
	}
	f := files{served + firstSegment: logFrame(0, "served")}
	for name := range want {
		f[name] = nil
	}
	for dir, kind := range map[string]Kind{
		"topics/t.kept-" + oldID: KindTopic, "topics/t/p00001.aside-7": KindPartition, "groups.lost": KindGroups,
	} {
		want[dir], f[dir+firstSegment] = kind, logFrame(0, "kept")
	}

	root, _ := f.open(t, ".")
	items, err := Kept(root, noMetadata)
	require.NoError(t, err)
	got := map[string]Kind{}
	for _, item := range items {
		got[item.Path] = item.Kind
	}
	require.Equal(t, want, got)
}

// twoOldCopies returns a partition that has given offset 1 to a new record, and two copies from
// before that.
func twoOldCopies() files {
	reused := record.AppendFrame(nil, 1, record.AppendRecord(nil, nil, 2, []byte("after a recovery")))
	old := slices.Concat(logFrame(0, "shared"), logFrame(1, "lost"))
	return files{
		served + firstSegment:               slices.Concat(logFrame(0, "shared"), reused),
		served + ".aside-0" + firstSegment:  old,
		served + ".aside-0+" + firstSegment: old,
	}
}

func TestRecordComesOnlyFromItsNewestCopy(t *testing.T) {
	got, counts := twoOldCopies().readKept(t)
	require.Equal(t, []string{"lost"}, got)
	require.Equal(t, Counts{Unacked: 1, Present: 3}, counts)
}

func TestCopyOnItsOwnIsReadInFull(t *testing.T) {
	got, _ := twoOldCopies().readAll(t, served+".aside-0", "")
	require.Equal(t, []string{"shared", "lost"}, got)
}

// A stand-in has the commit time of its neighbor, which the lost record may have had too.
func TestRecordThatARecoveryHasSkipped(t *testing.T) {
	standIn := record.AppendRecordFields(nil, nil, 1, record.StandIn(), nil)
	got, _ := files{
		served + firstSegment:              record.AppendFrame(logFrame(0, "a"), 1, standIn),
		served + ".aside-0" + firstSegment: slices.Concat(logFrame(0, "a"), logFrame(1, "b")),
	}.readKept(t)
	require.Equal(t, []string{"b"}, got)
}

func TestMarkInTheNameOfATopic(t *testing.T) {
	for _, topic := range []string{"a.kept-" + oldID, "a.stale-" + oldID, "a.next-" + oldID} {
		f := files{
			"topics/" + topic + "/incarnation":           []byte(newID),
			"topics/" + topic + "/p00000" + firstSegment: logFrame(0, "served"),
		}
		got, _ := f.readKept(t)
		require.Empty(t, got, topic)
		got, _ = f.readAll(t, ".", topic)
		require.Equal(t, []string{"served"}, got, topic)
	}
}
