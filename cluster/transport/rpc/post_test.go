package rpc

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/cluster/transport/wire"
)

// collect makes b keep the byte of each post.
func (r *rig) collect() *[]byte {
	got := new([]byte)
	r.b.Handle(opTest, Inline, func(q *Request) (wire.Message, error) {
		var m wire.Raw
		err := q.Decode(&m)
		*got = append(*got, m...)
		return nil, err
	})
	return got
}

func (r *rig) post(op wire.Op, b byte) bool {
	defer r.a.Flush("b")
	return r.a.Post("b", op, wire.Append(nil, &wire.Raw{b}))
}

func TestPostsArriveInOrderOnTheirOwnSession(t *testing.T) {
	inWorlds(t, func(r *rig) {
		got := r.collect()
		r.b.Watch(func(c Change) { require.True(r, c.Up || r.a.closed, "a session was replaced") })
		require.NoError(r, r.echo())
		require.False(r, r.post(opTest, 0), "there is no session yet")
		r.Sleep(time.Second)
		require.True(r, r.post(opTest, 1))
		require.True(r, r.post(opOther, 2), "nobody handles it")
		require.False(r, r.a.Post("b", opTest, make([]byte, wire.MaxBody+1)))
		require.True(r, r.post(opTest, 3))
		r.Sleep(time.Minute)
		require.True(r, r.post(opTest, 4))
		r.Sleep(time.Second)
		require.Equal(r, []byte{1, 3, 4}, *got)
		require.Equal(r, 2, r.w.Stats().Sessions)
	})
}

// TCP would resume only at its next retransmission, which by then is 3 s away.
func TestPostsNoticeASilentPeer(t *testing.T) {
	inWorlds(t, func(r *rig) {
		got := r.collect()
		r.post(opTest, 0)
		r.Sleep(time.Second)
		r.w.Net().Isolate("b")
		r.Sleep(3100 * time.Millisecond)
		require.False(r, r.post(opTest, 1))
		r.w.Net().Heal()
		r.Sleep(dialTimeout + maxBackoff)
		require.True(r, r.post(opTest, 2))
		r.Sleep(time.Second)
		require.Equal(r, []byte{2}, *got)
	})
}
