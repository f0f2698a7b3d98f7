package fanout

import (
	"testing"

	"github.com/stretchr/testify/require"

	"narad/internal/metastore"
	"narad/internal/metastore/metastoretest"
	"narad/internal/transport/rpc"
	"narad/internal/transport/wire"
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
