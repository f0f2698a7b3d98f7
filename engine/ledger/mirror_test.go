package ledger

import (
	"io/fs"
	"slices"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/env/vfs"
	"narad/env/vfs/vfstest"
	"narad/sim/disk"
)

func TestMirrorRejectsBatchesThatDoNotContinueIt(t *testing.T) {
	var chain Chain
	checkpoint := chain.Checkpoint(1, State{})
	batch, at := chain.Batch(Batch{State: State{Mark: 1}})
	m := Mirror{Identity: 1}
	rejects := func(at Position, batch []byte) {
		t.Helper()
		require.ErrorAs(t, m.Append(at, batch), new(*DamageError))
	}
	rejects(at, batch)

	require.ErrorAs(t, m.Reset(checkpoint[:len(checkpoint)-1]), new(*DamageError))
	require.NoError(t, m.Reset(checkpoint))
	rejects(Position{at.Checkpoint, at.At + 1}, batch)
	rejects(at, append(slices.Clone(batch), 0))
	rejects(at, make([]byte, batchHead))
	require.NoError(t, m.Append(Position{at.Checkpoint + 1, at.At + 1}, batch), "another journal")
	require.NoError(t, m.Append(at, batch))
	require.EqualValues(t, 1, m.Mark())
}

func TestChainStartsAgainOnceItHasGrown(t *testing.T) {
	var chain Chain
	size := len(chain.Checkpoint(1, State{}))
	for !chain.NeedsCheckpoint() {
		require.Less(t, size, 2*minChainGrowth)
		batch, _ := chain.Batch(Batch{})
		size += len(batch)
	}
	require.Greater(t, size, minChainGrowth)
}

func TestJournalTravelsAsARun(t *testing.T) {
	var chain Chain
	journal := chain.Checkpoint(1, State{})
	batch, _ := chain.Batch(Batch{State: State{Mark: 1}})
	journal = append(journal, batch...)
	id := RunID(journal)

	receive := func(at int64, chunk []byte) (*Mirror, error) {
		dir, err := disk.FS(disk.New(disk.Ordered)).OpenRoot("p", true)
		require.NoError(t, err)
		if chunk != nil {
			require.NoError(t, WriteChunk(dir, id, at, chunk))
		}
		m := &Mirror{Identity: 1}
		return m, m.ResetFromRun(dir, id)
	}
	m, err := receive(0, journal)
	require.NoError(t, err)
	require.Equal(t, journal, m.Prefix(id))
	require.Nil(t, m.Prefix(id^1<<32), "another checkpoint")
	require.Nil(t, m.Prefix(id+1), "longer than the journal")
	require.Nil(t, m.Prefix(id>>32<<32|1), "shorter than any journal")

	// A replay may begin after all the chunks, or among them.
	for _, chunk := range [][]byte{nil, journal[headerSize:]} {
		m, err = receive(headerSize, chunk)
		require.NoError(t, err)
		require.Nil(t, m.Bytes())
	}

	flipped := slices.Clone(journal)
	flipped[len(flipped)-1] ^= 1
	for _, chunk := range [][]byte{journal[:1], journal[:len(journal)-len(batch)], flipped} {
		_, err = receive(0, chunk)
		require.ErrorAs(t, err, new(*DamageError))
	}
}

// A run's file must not be found again unless its name is durable, and must not lose its chunks.
func TestChunkWhoseNameCannotBeSynced(t *testing.T) {
	var failure error
	dir, err := disk.FS(disk.New(disk.Ordered), func(op disk.Op) error {
		if op.Kind == disk.OpSyncDir {
			return failure
		}
		return nil
	}).OpenRoot("p", true)
	require.NoError(t, err)
	require.NoError(t, WriteChunk(dir, 1, 0, []byte("chunk")))

	failure = syscall.EIO
	for id, want := range map[uint64]error{1: nil, 2: fs.ErrNotExist} {
		require.ErrorIs(t, WriteChunk(dir, id, 0, []byte("chunk")), failure)
		_, err = dir.Stat(Run{ID: id}.Name())
		require.ErrorIs(t, err, want)
	}
}

// One bad read loses no batch, although no end file vouches for it.
func TestMisreadJournal(t *testing.T) {
	var chain Chain
	journal := chain.Checkpoint(1, State{})
	batch, _ := chain.Batch(Batch{State: State{Mark: 1}})
	journal = append(journal, batch...)
	for _, torn := range [][]byte{nil, {1}} {
		dir, err := disk.FS(disk.New(disk.Adversarial)).OpenRoot("p", true)
		require.NoError(t, err)
		require.NoError(t, vfs.ReplaceFile(dir, JournalName, slices.Concat(journal, torn)))
		for at := int64(len(journal)) - 1; at >= 0; at-- {
			for bad := range 2 {
				s, _, err := Read(&vfstest.Misread{Dir: dir, Name: JournalName, At: at, Skip: bad}, 1)
				require.NoError(t, err)
				require.EqualValues(t, 1, s.Mark)

				m := Mirror{Identity: 1}
				require.NoError(t, m.Load(&vfstest.Misread{Dir: dir, Name: JournalName, At: at, Skip: bad}))
				require.Equal(t, journal, m.Bytes())
			}
		}
	}
}

// L4: a batch that the file has may be only in the page cache, whether or not it is replayed before
// the next save.
func TestLoadedBatchIsSaved(t *testing.T) {
	var chain Chain
	checkpoint := chain.Checkpoint(1, State{})
	batch, at := chain.Batch(Batch{State: State{Mark: 1}})
	for _, replayed := range []bool{true, false} {
		d := disk.New(disk.Adversarial)
		dir, err := disk.FS(d).OpenRoot("p", true)
		require.NoError(t, err)
		m := Mirror{Identity: 1}
		require.NoError(t, m.Reset(checkpoint))
		require.NoError(t, m.Save(dir))
		require.NoError(t, writeAt(dir, batch, at.At))

		require.NoError(t, m.Load(dir))
		if replayed {
			require.NoError(t, m.Append(at, batch))
		}
		require.NoError(t, m.Save(dir))
		durable, _ := d.DurableFile("p/" + JournalName)
		require.Equal(t, slices.Concat(checkpoint, batch), durable)

		// A failover loads every journal, and must not have to rewrite those that are durable.
		require.NoError(t, m.Load(dir))
		require.False(t, m.unsaved)
	}
}
