package auth

import (
	"bytes"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"strings"
	"time"

	"golang.org/x/crypto/bcrypt"

	"narad/env/vfs"
	"narad/internal/metastore"
)

// RootName is the name of the root user, which is created first, may do everything and cannot be
// deleted.
const RootName = "admin"

// Root returns the name of the root user, or false if there is none yet. The user's flag decides,
// not its name, so that a data directory never gets a second root user.
func Root(store Store) (name string, exists bool) {
	for _, u := range store.Users() {
		if u.Root {
			return u.Name, true
		}
	}
	return "", false
}

var errRootNameTaken = errors.New("auth: there is no root user, and " + RootName +
	" is an ordinary user; disable security and delete that user")

// PasswordFile is the file in the data directory that holds the root user's generated password. The
// operator deletes it after reading it.
const PasswordFile = "admin-password"

// seedRetry is the retry interval while the metastore has no leader.
const seedRetry = 100 * time.Millisecond

// isTemporary reports whether creating the user is worth retrying.
func isTemporary(err error) bool {
	return errors.Is(err, metastore.ErrNoLeader) || errors.Is(err, metastore.ErrUncertain)
}

const (
	passwordTmpFile = PasswordFile + ".new"
	passwordEntropy = 24 // random bytes in a generated password
)

// Store is the part of the metastore that SeedRoot needs.
type Store interface {
	User(name string) (metastore.User, bool)
	Users() []metastore.User
	CreateUser(metastore.User) error
	Confirm() error
}

// Seeded is the outcome of SeedRoot.
type Seeded uint8

// The outcomes of SeedRoot.
const (
	RootExists    Seeded = iota // a root user already existed; the given password was ignored
	RootFromGiven               // created with the given password
	RootFromFile                // created with the password in PasswordFile
)

// SeedRoot creates the root user if there is none. If given is empty, it generates a password and
// durably writes it to PasswordFile in the data directory dir before creating the user. If that
// file already exists, perhaps from an interrupted start, its password is used.
//
// If another node creates the user first, SeedRoot returns RootExists and removes a file whose
// password does not match. While there is neither a root user nor a leader, it waits until ctx is
// done.
func (a *Authenticator) SeedRoot(
	ctx context.Context, store Store, dir vfs.Dir, given string, now time.Time, random io.Reader,
) (Seeded, error) {
	// A new node's replica is empty even if the cluster already has a root user.
	if err := retryUntilRoot(ctx, store, store.Confirm); err != nil {
		return 0, err
	}
	if _, exists := Root(store); exists {
		return RootExists, removeStalePassword(store, dir)
	}
	// Another node may create the root user at any moment, so only an ordinary user is an error.
	if u, taken := store.User(RootName); taken && !u.Root {
		return 0, errRootNameTaken
	}

	password, outcome := given, RootFromGiven
	if given == "" {
		var err error
		if password, err = loadOrCreatePassword(dir, random); err != nil {
			return 0, err
		}
		outcome = RootFromFile
	}
	hash, err := a.Hash(ctx, RootName, password)
	if err != nil {
		return 0, fmt.Errorf("auth: root password: %w", err)
	}

	ms := now.UnixMilli()
	root := metastore.User{
		Name: RootName, PasswordHash: hash, Root: true, CreatedAtMs: ms, UpdatedAtMs: ms,
	}
	err = retryUntilRoot(ctx, store, func() error { return store.CreateUser(root) })
	if err != nil && !errors.Is(err, metastore.ErrUserExists) {
		return 0, err
	}

	// Each hash has its own salt, so the stored one shows which node created the user, even if an
	// attempt had an unknown outcome.
	if stored, _ := store.User(RootName); !bytes.Equal(stored.PasswordHash, hash) {
		return RootExists, removeStalePassword(store, dir)
	}
	return outcome, nil
}

// retryUntilRoot retries call until it reaches a leader or the replica has a root user.
func retryUntilRoot(ctx context.Context, store Store, call func() error) error {
	for {
		if _, exists := Root(store); exists {
			return nil
		}
		err := call()
		if err == nil {
			return nil
		}
		if !isTemporary(err) {
			return fmt.Errorf("auth: create the root user: %w", err)
		}
		select {
		case <-time.After(seedRetry):
		case <-ctx.Done():
			return errors.Join(err, ctx.Err())
		}
	}
}

// removeStalePassword removes PasswordFile if the root user never had that password, which means
// that another node created the user.
func removeStalePassword(store Store, dir vfs.Dir) error {
	name, exists := Root(store)
	root, _ := store.User(name)
	password, err := readPassword(dir)
	if err != nil || !exists {
		return nil // nothing to compare
	}
	if root.UpdatedAtMs != root.CreatedAtMs {
		return nil // the password has been changed, so the file may hold the original one
	}
	if bcrypt.CompareHashAndPassword(root.PasswordHash, []byte(password)) == nil {
		return nil
	}
	if err := dir.Remove(PasswordFile); err != nil {
		return fmt.Errorf("auth: remove %s, which has a wrong password: %w", PasswordFile, err)
	}
	return nil
}

// loadOrCreatePassword returns the password in PasswordFile, creating the file if necessary.
func loadOrCreatePassword(dir vfs.Dir, random io.Reader) (string, error) {
	password, err := readPassword(dir)
	if !errors.Is(err, fs.ErrNotExist) {
		return password, err
	}
	raw := make([]byte, passwordEntropy)
	if _, err := io.ReadFull(random, raw); err != nil {
		return "", fmt.Errorf("auth: generate a password: %w", err)
	}
	password = base64.RawURLEncoding.EncodeToString(raw)
	if err := writePassword(dir, password); err != nil {
		return "", fmt.Errorf("auth: write %s: %w", PasswordFile, err)
	}
	return password, nil
}

// readPassword returns the password in PasswordFile, without its line ending.
func readPassword(dir vfs.Dir) (string, error) {
	f, err := dir.Open(PasswordFile)
	if err != nil {
		return "", fmt.Errorf("auth: open %s: %w", PasswordFile, err)
	}
	defer f.Close()
	text := make([]byte, 4*MaxPasswordBytes)
	n, err := f.ReadAt(text, 0)
	if err != nil && !errors.Is(err, io.EOF) {
		return "", fmt.Errorf("auth: read %s: %w", PasswordFile, err)
	}
	password := strings.TrimRight(string(text[:n]), "\r\n")
	if err := CheckPassword(password); err != nil {
		return "", fmt.Errorf("auth: %s holds no password (%w); remove it to have one generated",
			PasswordFile, err)
	}
	return password, nil
}

// writePassword writes PasswordFile atomically, through a temporary file.
func writePassword(dir vfs.Dir, password string) error {
	if err := dir.Remove(passwordTmpFile); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	f, err := dir.Create(passwordTmpFile)
	if err != nil {
		return err
	}
	_, err = f.WriteAt([]byte(password+"\n"), 0)
	if err == nil {
		err = f.Sync()
	}
	if err = errors.Join(err, f.Close()); err != nil {
		return err
	}
	if err := dir.Rename(passwordTmpFile, PasswordFile); err != nil {
		return err
	}
	return dir.Sync()
}
