package auth

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"narad/env/vfs"
	"narad/internal/metastore"
)

func rootDir(t *testing.T) (string, vfs.Dir) {
	path := t.TempDir()
	dir, err := vfs.OS{}.OpenRoot(path, false)
	require.NoError(t, err)
	t.Cleanup(func() { dir.Close() })
	return path, dir
}

func TestSeedRoot(t *testing.T) {
	path, dir := rootDir(t)
	a, u := newTest(t)
	seed := func(given string) (Seeded, error) {
		return a.SeedRoot(t.Context(), u, dir, given, time.Unix(5, 0), rand.Reader)
	}
	done, err := seed("")
	require.NoError(t, err)
	require.Equal(t, RootFromFile, done)
	text, err := os.ReadFile(filepath.Join(path, PasswordFile))
	require.NoError(t, err)
	info, err := os.Stat(filepath.Join(path, PasswordFile))
	require.NoError(t, err)
	require.Equal(t, fs.FileMode(0o600), info.Mode())
	password := strings.TrimSuffix(string(text), "\n")
	require.Len(t, password, 32)
	require.NoError(t, a.check(t.Context(), RootName, password, here))
	root, _ := u.User(RootName)
	require.True(t, root.Root)
	require.Equal(t, int64(5000), root.CreatedAtMs)

	done, err = seed("another") // no-op: the root user already exists
	require.NoError(t, err)
	require.Equal(t, RootExists, done)
	require.NoError(t, a.check(t.Context(), RootName, password, here))

	// An earlier run wrote the file but stopped before creating the user.
	u.remove(RootName)
	done, err = seed("")
	require.NoError(t, err)
	require.Equal(t, RootFromFile, done)
	again, err := os.ReadFile(filepath.Join(path, PasswordFile))
	require.NoError(t, err)
	require.Equal(t, text, again)
	require.NoError(t, a.check(t.Context(), RootName, password, here))
}

func TestSeedRootWithAPassword(t *testing.T) {
	path, dir := rootDir(t)
	a, u := newTest(t)
	done, err := a.SeedRoot(t.Context(), u, dir, "given", time.Now(), rand.Reader)
	require.NoError(t, err)
	require.Equal(t, RootFromGiven, done)
	require.NoError(t, a.check(t.Context(), RootName, "given", here))
	require.NoFileExists(t, filepath.Join(path, PasswordFile))

	u.remove(RootName)
	_, err = a.SeedRoot(t.Context(), u, dir, strings.Repeat("x", 73), time.Now(), rand.Reader)
	require.ErrorIs(t, err, ErrPassword)
	require.NotContains(t, err.Error(), "xxx")
}

func TestSeedRootRefusesAnotherFile(t *testing.T) {
	path, dir := rootDir(t)
	a, u := newTest(t)
	file := filepath.Join(path, PasswordFile)
	require.NoError(t, os.WriteFile(file, nil, 0o600))
	_, err := a.SeedRoot(t.Context(), u, dir, "", time.Now(), rand.Reader)
	require.ErrorIs(t, err, ErrPassword)
	text, err := os.ReadFile(file)
	require.NoError(t, err)
	require.Empty(t, text) // never overwritten

	require.NoError(t, os.WriteFile(file, []byte("mine\r\n"), 0o600))
	_, err = a.SeedRoot(t.Context(), u, dir, "", time.Now(), rand.Reader)
	require.NoError(t, err)
	require.NoError(t, a.check(t.Context(), RootName, "mine", here))
}

// Seeding must not create a second root user, whatever the first is called.
func TestSeedRootKeepsOneOfAnotherName(t *testing.T) {
	path, dir := rootDir(t)
	a, u := newTest(t)
	require.NoError(t, u.CreateUser(metastore.User{Name: "root", PasswordHash: []byte("x"), Root: true}))
	done, err := a.SeedRoot(t.Context(), u, dir, "given", time.Now(), rand.Reader)
	require.NoError(t, err)
	require.Equal(t, RootExists, done)
	require.Len(t, u.all, 1)
	require.NoFileExists(t, filepath.Join(path, PasswordFile))
	name, exists := Root(u)
	require.True(t, exists)
	require.Equal(t, "root", name)
}

func TestSeedRootWhenNameIsTaken(t *testing.T) {
	_, dir := rootDir(t)
	a, u := newTest(t)
	u.put(t, "admin", "secret")
	_, err := a.SeedRoot(t.Context(), u, dir, "given", time.Now(), rand.Reader)
	require.ErrorIs(t, err, errRootNameTaken)
	require.Len(t, u.all, 1)
}

func TestSeedRootNeedsRandomness(t *testing.T) {
	path, dir := rootDir(t)
	a, u := newTest(t)
	_, err := a.SeedRoot(t.Context(), u, dir, "", time.Now(), bytes.NewReader([]byte("short")))
	require.Error(t, err)
	require.NoFileExists(t, filepath.Join(path, PasswordFile))
	require.Empty(t, u.all)
	require.NoError(t, os.WriteFile(filepath.Join(path, passwordTmpFile), []byte("left by a crash"), 0o600))
	_, err = a.SeedRoot(t.Context(), raced{u}, dir, "", time.Now(), rand.Reader)
	require.NoError(t, err)
}

// raced is a store in which another node creates the user first.
type raced struct{ *users }

func (raced) CreateUser(metastore.User) error { return metastore.ErrUserExists }

// flakyStore has no leader at first, and later loses its leader while the user is being created.
type flakyStore struct {
	*users
	errs []error
}

func (m *flakyStore) CreateUser(u metastore.User) error {
	if len(m.errs) == 0 {
		return m.users.CreateUser(u)
	}
	err := m.errs[0]
	m.errs = m.errs[1:]
	if errors.Is(err, metastore.ErrUncertain) {
		m.users.CreateUser(u)
	}
	return err
}

func TestSeedRootWaitsForALeader(t *testing.T) {
	_, dir := rootDir(t)
	synctest.Test(t, func(t *testing.T) {
		a, u := newTest(t)
		m := &flakyStore{u, []error{metastore.ErrNoLeader, metastore.ErrNoLeader, metastore.ErrUncertain}}
		done, err := a.SeedRoot(t.Context(), m, dir, "given", time.Now(), rand.Reader)
		require.NoError(t, err)
		require.Equal(t, RootFromGiven, done)
		require.NoError(t, a.check(t.Context(), RootName, "given", here))

		u.remove(RootName)
		m.errs = slices.Repeat([]error{metastore.ErrNoLeader}, 1000)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		_, err = a.SeedRoot(ctx, m, dir, "given", time.Now(), rand.Reader)
		require.ErrorIs(t, err, metastore.ErrNoLeader)
	})
}

// overtaken is a store in which another node creates the root user during this node's first
// attempt.
type overtaken struct {
	*users
	hash   []byte
	result error
}

func (o overtaken) CreateUser(u metastore.User) error {
	u.PasswordHash = o.hash
	o.users.CreateUser(u)
	return o.result
}

// A node that loses the race to create the root user still starts, and leaves no stale password
// file behind.
func TestSeedRootLosesTheRace(t *testing.T) {
	for _, result := range []error{metastore.ErrNoLeader, metastore.ErrUncertain, metastore.ErrUserExists} {
		path, dir := rootDir(t)
		synctest.Test(t, func(t *testing.T) {
			a, u := newTest(t)
			ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
			defer cancel()
			hash, err := a.Hash(ctx, "", "of the winner")
			require.NoError(t, err)
			for range 2 {
				done, err := a.SeedRoot(ctx, overtaken{u, hash, result}, dir, "", time.Now(), rand.Reader)
				require.NoError(t, err)
				require.Equal(t, RootExists, done)
				require.NoFileExists(t, filepath.Join(path, PasswordFile))
				require.NoError(t, writePassword(dir, "left by a crash"))
			}
		})
	}
}
