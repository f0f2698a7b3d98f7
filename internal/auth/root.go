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

// RootName is the name of the root user: the first user. It may do everything and cannot be
// deleted. In data directories of older releases the root user is called formerRootName and keeps
// that name.
const (
	RootName       = "admin"
	formerRootName = "root"
)

// Root returns the name of the root user, or false if there is none yet.
func Root(users Users) (name string, exists bool) {
	for _, name := range [...]string{RootName, formerRootName} {
		if u, ok := users.User(name); ok && u.Root {
			return name, true
		}
	}
	return "", false
}

// nameOfRoot returns a free name for a new root user. Older releases allowed ordinary users called
// RootName, so it may be taken.
func nameOfRoot(users Users) (string, error) {
	for _, name := range [...]string{RootName, formerRootName} {
		if _, taken := users.User(name); !taken {
			return name, nil
		}
	}
	return "", fmt.Errorf("auth: there is no root user, and both %s and %s are ordinary users; "+
		"delete one of them, with security off",
		RootName, formerRootName)
}

// PasswordFile is the name of the file in the data directory that holds the generated password of
// the root user. The operator deletes the file after reading it.
const PasswordFile = "admin-password"

// seedPause is the time between two tries while the metastore has no leader.
const seedPause = 100 * time.Millisecond

// isTemporary reports whether a later try to create the user may succeed.
func isTemporary(err error) bool {
	return errors.Is(err, metastore.ErrNoLeader) || errors.Is(err, metastore.ErrUncertain)
}

const (
	passwordDraft = PasswordFile + ".new"
	passwordDrawn = 24 // random bytes in a generated password
)

// Store is the part of the metastore that SeedRoot needs.
type Store interface {
	Users
	CreateUser(metastore.User) error
	Confirm() error
}

// Seeded is the outcome of SeedRoot.
type Seeded uint8

// The outcomes of SeedRoot.
const (
	RootExists    Seeded = iota // there was a root user already; the given password was ignored
	RootFromGiven               // created with the given password
	RootFromFile                // created with the password in PasswordFile
)

// SeedRoot creates the root user if there is none. If given is empty, SeedRoot generates a password
// and writes it to PasswordFile in dir, the data directory. The file is durable before the user is
// created. If the file exists already, SeedRoot uses its password: an earlier start may have
// stopped after writing the file. If another node creates the user first, the outcome is
// RootExists, and SeedRoot removes a file with another password. While the replica has no root user
// and the metastore has no leader, SeedRoot waits until ctx ends.
func (a *Authenticator) SeedRoot(
	ctx context.Context, store Store, dir vfs.Dir, given string, now time.Time, random io.Reader,
) (Seeded, error) {
	// The replica of a new node is empty, also in a cluster that has its root user.
	if err := whileRootless(ctx, store, store.Confirm); err != nil {
		return 0, err
	}
	if _, exists := Root(store); exists {
		return RootExists, dropLostPassword(store, dir)
	}
	name, err := nameOfRoot(store)
	if err != nil {
		return 0, err
	}
	password, done := given, RootFromGiven
	if given == "" {
		if password, err = passwordOf(dir, random); err != nil {
			return 0, err
		}
		done = RootFromFile
	}
	hash, err := a.Hash(ctx, password)
	if err != nil {
		return 0, fmt.Errorf("auth: the password of the first user: %w", err)
	}
	ms := now.UnixMilli()
	root := metastore.User{Name: name, PasswordHash: hash, Root: true, CreatedAtMs: ms, UpdatedAtMs: ms}
	err = whileRootless(ctx, store, func() error { return store.CreateUser(root) })
	if err != nil && !errors.Is(err, metastore.ErrUserExists) {
		return 0, err
	}
	if stored, _ := store.User(name); !bytes.Equal(stored.PasswordHash, hash) {
		return RootExists, dropLostPassword(store, dir)
	}
	return done, nil
}

// whileRootless repeats a call until a leader answers it, or until the replica has a root user.
func whileRootless(ctx context.Context, store Store, call func() error) error {
	for {
		if _, exists := Root(store); exists {
			return nil
		}
		err := call()
		if err == nil {
			return nil
		}
		if !isTemporary(err) {
			return fmt.Errorf("auth: make the first user: %w", err)
		}
		select {
		case <-time.After(seedPause):
		case <-ctx.Done():
			return errors.Join(err, ctx.Err())
		}
	}
}

// dropLostPassword removes PasswordFile if the root user has never had its password. Then another
// node has created the user.
func dropLostPassword(users Users, dir vfs.Dir) error {
	name, exists := Root(users)
	root, _ := users.User(name)
	password, err := readPassword(dir)
	if err != nil || !exists || root.UpdatedAtMs != root.CreatedAtMs ||
		bcrypt.CompareHashAndPassword(root.PasswordHash, []byte(password)) == nil {
		return nil
	}
	if err := dir.Remove(PasswordFile); err != nil {
		return fmt.Errorf("auth: remove %s, which has a wrong password: %w", PasswordFile, err)
	}
	return nil
}

// passwordOf returns the password in PasswordFile. It creates the file if there is none.
func passwordOf(dir vfs.Dir, random io.Reader) (string, error) {
	password, err := readPassword(dir)
	if !errors.Is(err, fs.ErrNotExist) {
		return password, err
	}
	drawn := make([]byte, passwordDrawn)
	if _, err := io.ReadFull(random, drawn); err != nil {
		return "", fmt.Errorf("auth: draw a password: %w", err)
	}
	password = base64.RawURLEncoding.EncodeToString(drawn)
	if err := writePassword(dir, password); err != nil {
		return "", fmt.Errorf("auth: write %s: %w", PasswordFile, err)
	}
	return password, nil
}

func readPassword(dir vfs.Dir) (string, error) {
	f, err := dir.Open(PasswordFile)
	if err != nil {
		return "", fmt.Errorf("auth: open %s: %w", PasswordFile, err)
	}
	defer f.Close()
	text := make([]byte, 4*PasswordBytesMax)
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

// writePassword writes the password to a draft and renames it, so that PasswordFile is never
// incomplete.
func writePassword(dir vfs.Dir, password string) error {
	if err := dir.Remove(passwordDraft); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	f, err := dir.Create(passwordDraft)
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
	if err := dir.Rename(passwordDraft, PasswordFile); err != nil {
		return err
	}
	return dir.Sync()
}
