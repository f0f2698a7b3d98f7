package auth

import (
	"context"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"hash"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/crypto/bcrypt"

	"narad/internal/metastore"
	"narad/server/internal/admit"
)

// MaxPasswordBytes is the longest allowed password. bcrypt ignores anything beyond it.
const MaxPasswordBytes = 72

// Limits on concurrent bcrypt calls, each of which occupies a CPU for about 50 ms.
const (
	verifySlots = 4
	hashSlots   = 2
)

// LimitFailures is the name of the limit on failed logins.
const LimitFailures = "failed_logins"

var (
	// ErrCredentials reports credentials that are missing, malformed or wrong. It does not reveal
	// which, so that an attacker learns nothing.
	ErrCredentials = errors.New("wrong or missing credentials")
	// ErrTooMany reports too many failed logins. The credentials were not checked.
	ErrTooMany = errors.New("too many failed logins; try again later")
	// ErrPassword reports a new password that is empty or too long.
	ErrPassword = fmt.Errorf("a password has 1 to %d bytes", MaxPasswordBytes)
)

// Users is the part of the metastore that an authenticator reads.
type Users interface {
	User(name string) (metastore.User, bool)
	// Version increases with every metastore change.
	Version() uint64
}

// Options configures an Authenticator. Zero fields take their defaults.
type Options struct {
	// Cost is the bcrypt cost of new hashes. Default 10: about 50 ms for each hash.
	Cost int
}

// Authenticator verifies passwords and decides what users may do. It is safe for concurrent use.
type Authenticator struct {
	users Users
	cost  int
	key   []byte    // HMAC key for credentials
	dummy []byte    // stands in for the bcrypt hash of unknown users
	macs  sync.Pool // of hash.Hash, so that a cached login does not set up an HMAC

	verifying *admit.Pool // by address
	suspects  *admit.Pool // taken first, by attempts with recent failures of both name and address
	hashing   *admit.Pool // by user
	budget    *budget
	took      atomic.Int64 // duration of the latest bcrypt run

	mu      sync.Mutex          // guards both maps, and each account's logins
	known   map[string]*account // user cache, by name
	flights map[credential]*flight
}

// New returns an authenticator for the given users. It hashes one password, which takes about 50 ms
// at the default cost.
func New(users Users, o Options) (*Authenticator, error) {
	if o.Cost == 0 {
		o.Cost = bcrypt.DefaultCost
	}
	key := make([]byte, sha256.Size)
	unguessable := make([]byte, 32)
	rand.Read(key) // never fails: crypto/rand crashes the process instead
	rand.Read(unguessable)

	// This run also gives the first estimate of how long bcrypt takes (A2).
	began := time.Now()
	dummy, err := bcrypt.GenerateFromPassword(unguessable, o.Cost)
	if err != nil {
		return nil, fmt.Errorf("auth: %w", err)
	}
	a := &Authenticator{
		users:     users,
		cost:      o.Cost,
		key:       key,
		dummy:     dummy,
		verifying: admit.NewPool(admit.Limit{Capacity: verifySlots}),
		suspects:  admit.NewPool(admit.Limit{Capacity: 1}),
		hashing:   admit.NewPool(admit.Limit{Capacity: hashSlots, PerTenant: 1}),
		budget:    newBudget(time.Now),
		known:     map[string]*account{},
		flights:   map[credential]*flight{},
	}
	a.took.Store(int64(time.Since(began)))
	a.macs.New = func() any { return hmac.New(sha256.New, a.key) }
	return a, nil
}

// Hash returns the bcrypt hash of a new password, on behalf of the user by. It blocks while two
// others are being hashed, or one for the same user, and fails with ErrPassword or ctx's error.
func (a *Authenticator) Hash(ctx context.Context, by, password string) ([]byte, error) {
	if err := CheckPassword(password); err != nil {
		return nil, err
	}
	slot := admit.Claim{Pool: a.hashing, Tenant: admit.Tenant{Name: by}}
	if err := slot.Wait(ctx, 1, 0); err != nil {
		return nil, err
	}
	defer slot.Release()
	return bcrypt.GenerateFromPassword([]byte(password), a.cost)
}

// maxCost bounds the cost of a hash that was made elsewhere. Anyone can make the server compute it,
// by trying to log in, and each step doubles the time.
const maxCost = 14

// CheckHash returns an error unless hash could be a result of [Authenticator.Hash].
func CheckHash(hash []byte) error {
	const hashBytes = 60
	if cost, err := bcrypt.Cost(hash); err != nil || cost > maxCost || len(hash) != hashBytes {
		return fmt.Errorf("a password hash must be one of bcrypt, with a cost of at most %d", maxCost)
	}
	return nil
}

// CheckPassword returns ErrPassword if a password is empty or too long.
func CheckPassword(password string) error {
	if password == "" || len(password) > MaxPasswordBytes {
		return ErrPassword
	}
	return nil
}

// Queued returns the number of verifications waiting for a slot.
func (a *Authenticator) Queued() int { return a.verifying.Waiting() + a.suspects.Waiting() }

// account is a cached user as of some metastore version, with the credentials that bcrypt has
// accepted.
type account struct {
	version uint64
	user    metastore.User
	logins  []*Login // at most one for each of the user's passwords
}

// account looks up a user. The result is shared and must not be modified.
func (a *Authenticator) account(name string) (account, bool) {
	// Read the version first. If the user changes in between, the cached user is newer than its
	// version, never older.
	version := a.users.Version()
	a.mu.Lock()
	known, ok := a.known[name]
	if ok && known.version == version {
		found := *known
		a.mu.Unlock()
		return found, true
	}
	a.mu.Unlock()

	user, exists := a.users.User(name)

	a.mu.Lock()
	defer a.mu.Unlock()
	if !exists {
		delete(a.known, name)
		return account{}, false
	}
	fresh := &account{version: version, user: user}
	if old := a.known[name]; old != nil {
		if old.version > version { // another call has cached a newer one
			return *old, true
		}
		for _, login := range old.logins {
			if user.HasPassword(login.hash) { // so bcrypt need not run again
				fresh.logins = append(fresh.logins, login)
			}
		}
	}
	a.known[name] = fresh
	return *fresh, true
}

// credential is the keyed hash of a user name, the stored bcrypt hash and a password.
type credential [sha256.Size]byte

// credential computes the keyed hash. Each field is prefixed with its length, so that moving bytes
// from one field to the next changes the result.
func (a *Authenticator) credential(name string, stored []byte, password string) (c credential) {
	mac := a.macs.Get().(hash.Hash)
	mac.Reset()
	var length [2]byte
	for _, field := range [...]string{name, string(stored), password} {
		binary.BigEndian.PutUint16(length[:], uint16(len(field)))
		mac.Write(length[:])
		io.WriteString(mac, field)
	}
	mac.Sum(c[:0])
	a.macs.Put(mac)
	return c
}
