package metastore

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
)

func keyOf(user, id string) AccessKey {
	return AccessKey{ID: id, User: user, Box: []byte("box"), KeyVersion: "1"}
}

func (h *history) user(op, name string) {
	require.NoError(h.t, h.try(Change{Op: op, User: &userRecord{Name: name, PasswordHash: []byte("h")}}))
}

// SQS-30
func TestAccessKeys(t *testing.T) {
	h := &history{&State{}, t}
	require.ErrorIs(t, h.try(CreateAccessKey(keyOf("ann", "A"))), ErrUserNotFound)
	h.user(opCreateUser, "ann")
	h.user(opCreateUser, "bob")
	require.NoError(t, h.try(CreateAccessKey(keyOf("ann", "A"))))
	require.NoError(t, h.try(CreateAccessKey(keyOf("ann", "B"))))
	require.ErrorIs(t, h.try(CreateAccessKey(keyOf("ann", "C"))), ErrAccessKeyLimit)
	require.ErrorIs(t, h.try(CreateAccessKey(keyOf("bob", "A"))), ErrInvalid)
	require.ErrorIs(t, h.try(CreateAccessKey(AccessKey{ID: "C", User: "bob"})), ErrInvalid)
	require.ErrorIs(t, h.try(DeleteAccessKey("bob", "A")), ErrAccessKeyNotFound)

	before := h.State
	again := keyOf("ann", "B")
	again.KeyVersion = "2"
	require.NoError(t, h.try(ReencryptAccessKey(again)))
	require.NoError(t, h.try(DeleteAccessKey("ann", "A")))
	require.ErrorIs(t, h.try(ReencryptAccessKey(keyOf("ann", "A"))), ErrAccessKeyNotFound)
	h.user(opSetPassword, "ann")
	require.Equal(t, []*AccessKey{&again}, slices.Collect(h.AccessKeys()))
	require.Equal(t, keyOf("ann", "B"), *before.AccessKey("ann", "B"), "a state is immutable")

	h.user(opDeleteUser, "ann")
	h.user(opCreateUser, "ann")
	require.Nil(t, h.AccessKey("ann", "B"), "a new user of the same name has no keys")
}
