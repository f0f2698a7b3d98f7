package topicdir

import (
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/engine/event"
	"narad/internal/metastore"
)

// A directory beyond the partition count is reported until the topic grows. A file or an
// empty directory is not.
func TestExtraPartitions(t *testing.T) {
	f := newFixture(t, owned("t", oldID), "t/p00001/log", "t/"+UsedName(1))
	f.add("t/p00000/log", "t/p00002/")
	f.create("t", oldID)
	require.NoError(t, f.Clear(NoneAddressed))
	require.Len(t, f.Quarantined(), 1)
	require.Len(t, f.events, 1)
	_, err := f.opts.Store.Update("t", oldID, func(info *metastore.Topic) error {
		info.Partitions++
		return nil
	})
	require.NoError(t, err)
	require.Empty(t, f.Quarantined())
}

// A repeated request can make a rename that took effect report that its source is missing.
func TestQuarantineWhoseRenameIsRepeated(t *testing.T) {
	f := newFixture(t, owned("t", oldID), "t/p00000/log")
	kept := Path(QuarantineMark.name("t", oldID))
	f.faults["rename topics/t"] = func() error {
		require.NoError(t, f.disk.Rename(Path("t"), kept))
		return syscall.ENOENT
	}
	_ = f.Tidy("t", NoneAddressed) // whether that is an error does not matter
	require.Contains(t, f.events, event.DirectoryKept{Name: "t", Path: kept, Incarnation: oldID})
}

func TestOrphanNamedLikeAPurgeOfNoTopic(t *testing.T) {
	f := newFixture(t, owned(string(NextMark), oldID), string(NextMark)+"/p00000/log")
	require.NoError(t, f.Clear(NoneAddressed))
	require.Len(t, f.Quarantined(), 1)
}
