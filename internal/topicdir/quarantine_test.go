package topicdir

import (
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/engine/event"
	"narad/internal/base"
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

// Messages that an older release accepted name no incarnation.
func TestNoPlaceholderWithoutAnIncarnation(t *testing.T) {
	f := newFixture(t, owned("t", oldID))
	f.create("t", oldID)
	require.NoError(t, f.Quarantine(map[base.Incarnation]string{"": "t"}))
	require.False(t, f.has("t"+quarantineMark))
}

// In a cluster an empty directory without a list will be removed, so it needs a placeholder.
func TestPlaceholderBesideAnUnlistedDirectory(t *testing.T) {
	for path, needed := range map[string]bool{"t/p00000/": true, "t/p00000/log": false} {
		f := newFixture(t)
		require.NoError(t, f.Join("v"))
		f.add(owned("t", oldID), path)
		require.NoError(t, f.Quarantine(map[base.Incarnation]string{oldID: "t"}))
		require.Equal(t, needed, f.has("t"+quarantineMark+string(oldID)), path)
	}
}

// A single node starts although a newer topic's directory is unreadable. The directory later takes
// its placeholder's name, where the right metastore finds it.
func TestPlaceholderBesideAnUnreadableDirectory(t *testing.T) {
	f := newFixture(t, owned("t", oldID), "t/p00000/log")
	f.fail("open "+Path("t"), syscall.EIO)
	require.NoError(t, f.Quarantine(map[base.Incarnation]string{oldID: "t"}))
	require.NoError(t, f.Clear(allAddressed))
	require.True(t, f.IsQuarantined(oldID))

	clear(f.faults)
	require.NoError(t, f.Tidy("t", NoneAddressed))
	require.Len(t, f.Quarantined(), 1)
	require.NoError(t, f.Locate(f.create("t", oldID)))
	require.True(t, f.has("t/p00000/log"))
}

func TestUnidentifiedUnderAnyOfItsNames(t *testing.T) {
	next, kept := nextMark+string(oldID), quarantineMark+string(oldID)
	for _, name := range []string{"t", "t" + next, "t" + kept, "t" + next + kept} {
		f := newFixture(t)
		f.Unidentified(name)
		require.True(t, f.MayQuarantine("t", oldID), name)
		f.InPlace(f.create("t", oldID))
		require.False(t, f.MayQuarantine("t", oldID), name)
	}
}

// A topic is deleted after its quarantined directory got its name back, but before that was
// durable. Its messages are kept, so the operator must be told.
func TestInterruptedReturnIsReported(t *testing.T) {
	kept := "t" + quarantineMark + string(oldID)
	f := newFixture(t, owned(kept, oldID), kept+"/p00000/log")
	info := f.create("t", oldID)
	require.NoError(t, f.Clear(NoneAddressed))
	f.fail("sync "+Name, syscall.EIO)
	require.Error(t, f.Provide(info))
	require.True(t, f.has("t/p00000/log"))

	require.NoError(t, f.opts.Store.Delete("t", oldID))
	require.True(t, f.MayQuarantine("t", oldID))
	require.Len(t, f.Quarantined(), 1)
}

// The list shows that the node knew the topic, so Forget decides about its directory.
func TestNoPlaceholderBesideAListedDirectory(t *testing.T) {
	f := listed(t)
	require.NoError(t, f.disk.Remove(Path("t/p00000/log")))
	require.NoError(t, f.Quarantine(map[base.Incarnation]string{oldID: "t"}))
	require.False(t, f.has("t"+quarantineMark+string(oldID)))
}

// A repeated request can make a rename that took effect report that its source is missing.
func TestQuarantineWhoseRenameIsRepeated(t *testing.T) {
	f := newFixture(t, owned("t", oldID), "t/p00000/log")
	kept := Path("t" + quarantineMark + string(oldID))
	f.faults["rename topics/t"] = func() error {
		require.NoError(t, f.disk.Rename(Path("t"), kept))
		return syscall.ENOENT
	}
	_ = f.Tidy("t", NoneAddressed) // whether that is an error does not matter
	require.Contains(t, f.events, event.DirectoryKept{Name: "t", Path: kept, Incarnation: oldID})
}

func TestOrphanNamedLikeAPurgeOfNoTopic(t *testing.T) {
	f := newFixture(t, owned(nextMark, oldID), nextMark+"/p00000/log")
	require.NoError(t, f.Clear(NoneAddressed))
	require.True(t, f.IsQuarantined(oldID))
}
