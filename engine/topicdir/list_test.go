package topicdir

import (
	"errors"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/env/vfs"
	"narad/internal/base"
	"narad/internal/metastore"
)

const oldList = ListDir + "/" + string(oldID)

// replica makes a single node's store look like a member's.
type replica struct {
	metastore.Store
	state *metastore.State
}

func (r *replica) State() *metastore.State { return r.state }

// listed returns a cluster's tree with a list and messages of a topic t that is not in the store.
func listed(t *testing.T) *fixture {
	f := newFixture(t)
	require.NoError(t, f.Join("v"))
	f.add(owned("t", oldID), "t/p00000/log")
	require.NoError(t, f.writeList(metastore.Topic{Name: "t", ID: oldID}, 1, nil))
	return f
}

// T2: a list does not prove the deletion of a topic that the metastore lacks.
func TestListedTopicNeedsItsTombstone(t *testing.T) {
	for _, buried := range []base.Incarnation{oldID, newID} {
		f := listed(t)
		f.bury(buried)
		require.NoError(t, f.Forget(f.Ended(f.opts.Store.State()), NoneAddressed))
		require.Equal(t, buried != oldID, f.has("t.kept-"+string(oldID)+"/p00000/log"))
		require.False(t, f.has("t"))
		require.False(t, f.HasLists())
	}
}

// A damaged list goes with its topic, and proves nothing.
func TestDamagedListIsForgotten(t *testing.T) {
	f := listed(t)
	file, err := f.disk.Open(oldList)
	require.NoError(t, err)
	require.NoError(t, file.Truncate(20))
	require.NoError(t, f.Join("v"))
	require.NoError(t, f.Forget(f.Ended(f.opts.Store.State()), NoneAddressed))
	require.False(t, f.HasLists())
	require.True(t, f.has("t/p00000/log"))
}

func TestUnreadableListIsRemovedByHand(t *testing.T) {
	f := listed(t)
	f.fail("open "+oldList, syscall.EIO)
	require.NoError(t, f.Join("v"))
	require.ErrorIs(t, f.Forget(f.Ended(f.opts.Store.State()), NoneAddressed), syscall.EIO)
	clear(f.faults)
	require.NoError(t, f.disk.Remove(oldList))
	require.NoError(t, f.Forget(f.Ended(f.opts.Store.State()), NoneAddressed))
	require.False(t, f.HasLists())
}

// The first Join lists the directories with a valid incarnation. It lists partitions only while
// the metastore is a single node's, since a member's has those of other nodes.
func TestFirstJoin(t *testing.T) {
	for _, member := range []bool{false, true} {
		f := newFixture(t, owned("t", oldID), owned("u", "not/an/id"))
		f.create("t", oldID)
		if member {
			m := metastore.Member{ID: "n", Volume: "v", Level: metastore.Level}
			state, err := f.opts.Store.State().Apply(metastore.PutMember(m))
			require.NoError(t, err)
			f.opts.Store = &replica{Store: f.opts.Store, state: state}
		}
		f.fail("list topics", syscall.EIO)
		require.ErrorIs(t, f.Join("v"), syscall.EIO)
		clear(f.faults)
		require.NoError(t, f.Join("v"))
		require.True(t, f.HasList(oldID))
		_, held := f.Holding(oldID, 0)
		require.Equal(t, !member, held)
	}

	f := newFixture(t)
	f.create("t", oldID)
	require.NoError(t, f.Join("v"))
	require.False(t, f.HasLists(), "an empty volume has created nothing")
}

// T3: a single node has lost all its topic directories before it is made a cluster.
func TestFirstJoinAfterALoss(t *testing.T) {
	f := newFixture(t)
	f.hasWAL = true
	info := f.create("t", oldID)
	require.NoError(t, f.Join("v"))
	require.ErrorContains(t, f.Provide(info), "the directory is missing")
}

// A directory from an earlier assignment never passes for the copy that a move brought here,
// whether its entry is in the list or in doubt.
func TestEarlierDirectoryIsNotInstalled(t *testing.T) {
	f := listed(t)
	earlier := map[int32]Holding{0: {Since: 1}}
	f.inDoubt[oldID] = earlier
	err := f.In("t", func(dir vfs.Dir) error {
		entries, err := dir.List()
		require.NoError(t, err)
		r := arrangement{topic: "t", dir: dir, entries: entries, held: earlier}
		a := metastore.Assignment{Volume: "v", Since: 3, Copied: true}
		return f.arrangePartition(&r, oldID, 0, a)
	})
	require.ErrorAs(t, err, new(*CorruptError))
	require.True(t, f.has("t/p00000/log"))
}

func TestWhichAssignmentsAreHeld(t *testing.T) {
	f := listed(t)
	require.NoError(t, f.NoteOffer(metastore.Topic{Name: "t", ID: oldID}, 0, 1))
	require.True(t, f.Holds(oldID, 0, metastore.Assignment{Volume: "v"}))
	require.False(t, f.Holds(oldID, 0, metastore.Assignment{Volume: "v", Since: 3}))
	require.False(t, f.Holds(oldID, 0, metastore.Assignment{Volume: "w"}))
	require.NoError(t, f.Join("w"))
	require.False(t, f.Holds(oldID, 0, metastore.Assignment{Volume: "w"}))
	require.NoError(t, f.NoteOffer(metastore.Topic{Name: "t", ID: oldID}, 0, 1))
	require.True(t, f.Holds(oldID, 0, metastore.Assignment{Volume: "w"}),
		"the same entries, but of this volume")
}

// A partition that cannot be arranged does not keep the others out of the list.
func TestArrangeContinuesAfterAFailure(t *testing.T) {
	own := metastore.Assignment{Volume: "v", Since: 2}
	seated := metastore.Assignment{Group: 1}
	for volume, a := range map[string]metastore.Assignment{"earlier": own, "v": seated} {
		f := newFixture(t, owned("t", newID), "t/p00000/")
		joined(volume)(f)
		f.fail("open topics/t/p00000", syscall.EIO)
		require.ErrorIs(t, arranging(t, metastore.Group{}, a, a)(f), syscall.EIO)
		_, listed := f.Holding(newID, 1)
		require.True(t, listed, volume)
	}
}

func TestCopyThatCannotBeInstalled(t *testing.T) {
	moved := metastore.Assignment{Volume: "v", Since: 3, Copied: true}
	arrange := arranging(t, metastore.Group{}, moved)
	f := newFixture(t, owned("t", newID))
	joined("")(f)
	require.ErrorAs(t, arrange(f), new(*CorruptError))
	f.add("t/p00000.incoming-2/" + ManifestName + "=damaged")
	require.ErrorIs(t, arrange(f), ErrDamaged)
}

// A replica's entry is the same each time it gets a seat, so one that was in doubt must not linger.
func TestReplicaReturnsAfterAFailedListWrite(t *testing.T) {
	arrive := arranging(t, metastore.Group{}, metastore.Assignment{Group: 1})
	leave := arranging(t, metastore.Group{}, metastore.Assignment{Group: 2})
	f := newFixture(t, owned("t", newID))
	joined("")(f)
	f.fail("sync "+ListDir, syscall.EIO)
	require.Error(t, arrive(f))
	require.Error(t, New(f.opts).Join("v"), "a new process must sync the list too")
	clear(f.faults)
	require.NoError(t, errors.Join(arrive(f), leave(f), arrive(f)))
	require.True(t, f.has("t/p00000"))
}
