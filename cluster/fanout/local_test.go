package fanout

import (
	"testing"

	"github.com/stretchr/testify/require"

	"narad/cluster/transport/rpc"
	"narad/cluster/transport/wire"
	"narad/engine/dispatch"
	"narad/engine/private"
	"narad/engine/topicdir"
	"narad/env"
	"narad/internal/base"
	"narad/internal/metastore"
	"narad/internal/metastore/metastoretest"
	"narad/internal/treemap"
	"narad/segment"
)

// A remote child has no partitions, and gets a local sink if Settings.Remote is nil.
func TestLocalSinkRefusesARemoteChild(t *testing.T) {
	taken, err := new(localSink).Send(Batch{Records: make([]segment.Record, 1)})
	require.Zero(t, taken)
	require.ErrorContains(t, err, "not a topic in this cluster")
}

func TestCallEndsWithTheRecordThatFillsIt(t *testing.T) {
	r := segment.Record{Payload: make([]byte, 100)}
	require.Equal(t, 2, recordsPerCall([]segment.Record{r, r, r}, r.Size()+1))
}

// The child may be deleted after the worker has checked its link.
func TestLocalSinkOfADeletedChild(t *testing.T) {
	member := Options{Calls: new(rpc.Endpoint), Volume: "v"}
	s := localSink{fanout: &Fanout{opts: member, store: metastoretest.NewStore()}}
	_, err := s.Holds(0, 1)
	require.ErrorIs(t, err, metastore.ErrNotAttached, "or the worker would report a loss")
	_, err = s.ask(s.target(0), wire.OpCopy, nil, nil)
	require.ErrorIs(t, err, metastore.ErrNotAttached)
}

// F3: of two nodes that send a record, either may be the one that has missed the switch to tracked.
func TestRecordIsTheSameWithoutItsFields(t *testing.T) {
	plain := segment.Record{Payload: []byte("x")}
	tracked := plain
	tracked.Fields = (&segment.Attributes{ID: "a"}).Append(nil)
	require.True(t, sameContent(&plain, &tracked))
	require.True(t, sameContent(&tracked, &plain))
}

// The partition has been taken over at offset 0. A restored log still matches its cursor file, but
// the file of a promoted copy counts records that the copy never had.
func TestSavedCursorAfterATakeover(t *testing.T) {
	store, topic := metastoretest.NewStore(), metastoretest.Topic("t", 1)
	put := func(volume string) {
		require.NoError(t, store.Propose(func(*metastore.State) (metastore.Change, error) {
			m := metastore.Member{ID: "a", Volume: volume, Level: metastore.Level}
			return metastore.PutMember(m), nil
		}))
	}
	put("old")
	require.NoError(t, store.Create(topic))
	put("new")
	for copied, want := range map[bool]int64{false: 5, true: 0} {
		d := feed{
			fanout: &Fanout{opts: Options{Settings: Settings{Event: func(Event) {}}}},
			at:     dispatch.Address{Topic: "t", Incarnation: topic.ID},
			before: store.State(), assignment: metastore.Assignment{Copied: copied},
			found: &topicdir.Cursors{Cursors: []topicdir.Cursor{{Next: 5}}},
		}
		c := d.firstCursor(store.State(), metastore.Link{}, private.PartitionView{HighWatermark: 9})
		require.Equal(t, want, c.Next)
	}
}

// A group can prefer another leader within an epoch. A feed that was then dropped from the index
// would never be stopped, and would keep the node from shutting down.
func TestRunningFeedStaysInTheIndex(t *testing.T) {
	store, parent := metastoretest.NewStore(), metastoretest.Topic("parent", 1)
	require.NoError(t, store.Create(parent))
	link := metastore.ParentLink{
		Parent: parent.Name, ParentID: parent.ID,
		Link: metastore.Link{Child: "child", Epoch: "000000000000000e"},
	}
	require.NoError(t, store.Propose(metastore.CreateChild(link, metastoretest.Topic("child", 2), nil)))

	f := &Fanout{opts: Options{Calls: new(rpc.Endpoint), Volume: "not the owner's"}}
	d := &feed{loop: env.OS().NewLoop()}
	f.feeds.Store(new(treemap.Map[*topicFeeds]{}.With(parent.Name, &topicFeeds{d})))
	f.startFeeds(store.State(), parent.Name, func(*feed) bool { return false })
	require.Same(t, d, f.feedOf(base.Key{Topic: parent.Name}))
}
