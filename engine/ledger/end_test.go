package ledger

import (
	"encoding/binary"
	"hash/crc32"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/env/vfs"
	"narad/sim/disk"
)

// L7: a flip or a truncation is damage within the synced bytes, and a torn tail after them.
func TestSyncedBatchesCannotBeTorn(t *testing.T) {
	dir, err := disk.FS(disk.New(disk.Ordered)).OpenRoot("p", true)
	require.NoError(t, err)
	j := Journal{Identity: identity}
	require.NoError(t, j.Checkpoint(dir, sample))
	require.NoError(t, j.Append(dir, Batch{State: State{Mark: 41}}))
	require.NoError(t, j.Append(dir, Batch{State: State{Mark: 42}}))
	synced := j.End()
	require.NoError(t, j.Append(dir, Batch{State: State{Mark: 43}}))
	require.NoError(t, synced.Sync(dir))
	end, err := ReadEnd(dir)
	require.NoError(t, err)
	require.Equal(t, synced, end)
	journal, err := vfs.ReadFile(dir, JournalName, maxJournal)
	require.NoError(t, err)

	for at := range journal {
		flipped := slices.Clone(journal)
		flipped[at] ^= 1
		for _, b := range [][]byte{flipped, journal[:at]} {
			s, _, err := end.Decode(identity, b)
			if int64(at) < end.Size {
				require.ErrorAs(t, err, new(*DamageError), "byte %d", at)
			} else {
				require.NoError(t, err, "byte %d", at)
				require.EqualValues(t, 42, s.Mark)
			}
		}
	}

	_, _, err = end.Decode(identity, journal[:end.Size-1])
	require.ErrorContains(t, err, "the file has")

	// A power loss can leave the end of the previous journal.
	_, _, err = end.Decode(identity, Encode(identity, State{Mark: 43}))
	require.NoError(t, err)
}

func TestUnusableEndFile(t *testing.T) {
	b := End{Size: 1}.encode()
	for size := range b {
		require.Zero(t, DecodeEnd(b[:size]))
	}
	b[0]++
	binary.LittleEndian.PutUint32(b[24:], crc32.Checksum(b[:24], castagnoli))
	require.Zero(t, DecodeEnd(b), "another format")
}
