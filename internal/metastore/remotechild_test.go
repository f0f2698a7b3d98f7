package metastore

import (
	"fmt"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestRemoteChildren(t *testing.T) {
	s := &State{}
	apply := func(c Change) error {
		b, err := c.Encode()
		require.NoError(t, err)
		c, err = DecodeChange(b)
		require.NoError(t, err)
		next, err := s.Apply(c)
		if err != nil {
			return err
		}
		records, _ := next.Records()
		s, err = LoadState(next.sequence, slices.Values(records))
		require.NoError(t, err)
		require.Equal(t, next.RemoteChildren(), s.RemoteChildren())
		requireSameIndex(t, s, next)
		return nil
	}
	parent := Topic{Name: "p", ID: "0000000000000001", Partitions: 1, VisibilityMs: 1, MaxInFlight: 1, MaxAckedAhead: 1}
	attach := func(child, topic string) error {
		link := &RemoteLink{Name: "far", Topic: topic, Lanes: 1, Skips: []Skip{{0, 7}}}
		return apply(AttachRemote(ParentLink{"p", parent.ID, Link{Child: child, Epoch: "000000000000000e", Remote: link}}))
	}
	far := Remote{Name: "far", ID: "1", URL: "x", Username: "u", Password: Sealed{Box: []byte{1}}}
	require.NoError(t, apply(Change{Op: opCreate, Topic: &parent}))
	require.ErrorIs(t, attach("stub", "t"), ErrRemoteNotFound)
	require.ErrorIs(t, apply(PutRemote(far)), ErrInvalid)
	far.Limits = DefaultRemoteLimits
	require.NoError(t, apply(PutRemote(far)))
	far.ID = "2"
	require.ErrorIs(t, apply(PutRemote(far)), ErrRemoteConflict)

	require.NoError(t, attach("stub", "t"))
	require.ErrorIs(t, attach("P", "u"), ErrLinkConflict)
	require.ErrorIs(t, attach("Stub", "u"), ErrLinkConflict)
	require.ErrorIs(t, attach("twice", "t"), ErrLinkConflict)
	require.ErrorIs(t, attach("path", "../users"), ErrInvalid)
	for i := range MaxRemoteChildren - 1 {
		require.NoError(t, attach(fmt.Sprint(i), fmt.Sprint(i)))
	}
	require.ErrorIs(t, attach("more", "more"), ErrLinkConflict)

	namesake, short, purged := parent, parent, parent
	namesake.Name, short.RetentionMs, purged.ID = "stub", MinRemoteRetentionMs-1, "0000000000000002"
	require.ErrorIs(t, apply(Change{Op: opCreate, Topic: &namesake}), ErrExists)
	require.ErrorIs(t, apply(Change{Op: opUpdate, Topic: &short}), ErrLinkConflict)
	require.NoError(t, apply(Change{Op: opSchema, Topic: &parent, Schema: []byte("true")}))
	require.NoError(t, apply(Change{Op: opReplace, Topic: &purged}))
	require.Empty(t, s.RemoteChildren()[0].Remote.Skips)
	require.NoError(t, apply(Change{Op: opDelete, Topic: &purged}))
	require.NoError(t, apply(Change{Op: opCreate, Topic: &namesake}))
	for _, op := range []string{opPutRemote, opDeleteRemote, opAttachRemote, opSetRemoteChild} {
		require.ErrorIs(t, apply(Change{Op: op}), ErrInvalid)
	}
}
