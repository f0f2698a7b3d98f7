package auth

import (
	"bytes"
	"context"
	"crypto/subtle"
	"math/rand/v2"
	"sync"
	"time"

	"golang.org/x/crypto/bcrypt"

	"narad/internal/metastore"
	"narad/server/internal/admit"
)

// Verify returns a login if the user exists and has this password. Otherwise it returns
// ErrCredentials, ErrTooMany or ctx's error. address identifies the client; for IPv6 it is a /64 in
// CIDR notation.
func (a *Authenticator) Verify(ctx context.Context, name, password, address string) (*Login, error) {
	if metastore.ValidateUserName(name) != nil {
		return nil, ErrCredentials // the naming rules are public, so failing fast reveals nothing
	}

	account, exists := a.account(name)
	if len(account.logins) > 0 { // A1, within the limits of A9
		login := a.findLogin(account.logins, name, password)
		if login != nil && login.seen(address) {
			return login, nil
		}
		if a.budget.compareCached(address, login != nil) {
			login.add(address)
			return login, nil
		}
	}

	// An unknown user and an impossible password take the same path as a wrong password (A2).
	stored := [][]byte{account.user.PasswordHash}
	if !exists || CheckPassword(password) != nil {
		stored[0], exists = a.dummy, false
	} else if old := account.user.OldPasswordHash; old != nil {
		stored = append(stored, old)
	}
	f, err := a.join(a.credential(name, stored[0], password), name, password, address, stored, exists)
	if err != nil {
		return nil, err
	}
	select {
	case <-f.done:
		if f.login != nil {
			f.login.add(address)
		}
		return f.login, f.err
	case <-ctx.Done():
		a.leave(f)
		return nil, ctx.Err()
	}
}

// findLogin returns the login that has this password, or nil.
func (a *Authenticator) findLogin(logins []*Login, name, password string) *Login {
	for _, login := range logins {
		c := a.credential(name, login.hash, password)
		if subtle.ConstantTimeCompare(c[:], login.credential[:]) == 1 {
			return login
		}
	}
	return nil
}

// Login is a credential that bcrypt has accepted, with the addresses that have presented it.
type Login struct {
	hash       []byte // the stored hash that it matched
	credential credential

	mu        sync.RWMutex
	addresses map[string]bool
}

// Version returns the hash of the login's password, or nil unless the user has that password in s.
// Hashes are salted, so that includes a new user with the same name and password.
func (l *Login) Version(s *metastore.State, user string) []byte {
	if !s.HasPassword(user, l.hash) {
		return nil
	}
	return l.hash
}

// maxLoginAddresses limits the addresses remembered for one user.
const maxLoginAddresses = 1024

func (l *Login) seen(address string) bool {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.addresses[address]
}

// add remembers an address, evicting an arbitrary one if there are too many.
func (l *Login) add(address string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for other := range l.addresses {
		if len(l.addresses) < maxLoginAddresses {
			break
		}
		delete(l.addresses, other)
	}
	l.addresses[address] = true
}

// flight is one bcrypt run, shared by all concurrent requests with the same credentials.
type flight struct {
	credential credential
	name       string
	address    string
	exists     bool // false if the attempt must fail without running bcrypt
	charge     charge
	waiting    int                // requests waiting for the result; guarded by Authenticator.mu
	cancel     context.CancelFunc // cancels the wait for a slot
	done       chan struct{}      // closed after login and err are set
	login      *Login             // nil on failure
	err        error
}

// join returns the flight for these credentials. If there is none, join charges the budget and
// starts one; joining an existing flight costs nothing.
func (a *Authenticator) join(
	c credential, name, password, address string, stored [][]byte, exists bool,
) (*flight, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if f, ok := a.flights[c]; ok {
		f.waiting++
		return f, nil
	}
	charge, ok := a.budget.take(name, address, c)
	if !ok {
		return nil, ErrTooMany
	}
	ctx, cancel := context.WithCancel(context.Background())
	f := &flight{
		credential: c, name: name, address: address, exists: exists, charge: charge,
		waiting: 1, cancel: cancel, done: make(chan struct{}),
	}
	a.flights[c] = f
	go a.run(ctx, f, password, stored)
	return f, nil
}

// leave removes a request from a flight. If it was the last and the flight has no slot yet, the
// flight is cancelled.
func (a *Authenticator) leave(f *flight) {
	a.mu.Lock()
	defer a.mu.Unlock()
	f.waiting--
	if f.waiting > 0 {
		return
	}
	f.cancel()
	if a.flights[f.credential] == f { // the next request with these credentials starts another
		delete(a.flights, f.credential)
	}
}

// run runs bcrypt for a flight and publishes the result.
func (a *Authenticator) run(ctx context.Context, f *flight, password string, stored [][]byte) {
	defer f.cancel()
	matched, err := a.compare(ctx, f, password, stored)
	if err != nil {
		a.budget.refund(f.charge) // the password was not checked
		a.finish(f, err)
		return
	}

	if matched != nil {
		f.login = a.cacheLogin(f.name, password, matched)
	}
	if f.login == nil {
		a.budget.fail(f.charge)
		a.finish(f, ErrCredentials)
		return
	}
	a.budget.refund(f.charge)
	a.finish(f, nil)
}

// cacheLogin caches a password that has matched a hash (A1). The user may have been changed or
// deleted while bcrypt ran, so it returns nil if the hash is no longer stored.
func (a *Authenticator) cacheLogin(name, password string, hash []byte) *Login {
	a.account(name) // brings a.known up to date
	a.mu.Lock()
	defer a.mu.Unlock()
	known := a.known[name]
	if known == nil || !known.user.HasPassword(hash) {
		return nil
	}
	for _, login := range known.logins {
		if bytes.Equal(login.hash, hash) {
			return login
		}
	}
	login := &Login{hash: hash, credential: a.credential(name, hash, password), addresses: map[string]bool{}}
	known.logins = append(known.logins, login)
	return login
}

// compare waits for a slot and returns the stored hash that the password matches, or nil. It fails
// only if ctx ends before there is a slot.
func (a *Authenticator) compare(
	ctx context.Context, f *flight, password string, stored [][]byte,
) ([]byte, error) {
	// A suspect must pass a gate first, so that all suspects together use one slot (A4). For
	// everybody else the gate has no pool, and is open.
	tenant := admit.Tenant{Name: f.address, Anonymous: true}
	gate := admit.Claim{Tenant: tenant}
	slot := admit.Claim{Pool: a.verifying, Tenant: tenant}
	if !f.charge.clean && !f.charge.trusted {
		gate.Pool = a.suspects
	}
	defer gate.Release()
	defer slot.Release()
	if err := gate.Wait(ctx, 1, 0); err != nil {
		return nil, err
	}
	if err := slot.Wait(ctx, 1, 0); err != nil {
		return nil, err
	}

	if !f.exists {
		// Made-up names are unlimited, so they must cost neither CPU nor a slot. They have queued
		// like any other, and now take as long as bcrypt would. If the client leaves, the attempt
		// still counts, as it would for a real user.
		slot.Release()
		gate.Release()
		select {
		case <-time.After(a.bcryptTime()):
		case <-ctx.Done():
		}
		return nil, nil
	}

	for _, hash := range stored {
		began := time.Now()
		err := bcrypt.CompareHashAndPassword(hash, []byte(password))
		a.took.Store(int64(time.Since(began)))
		if err == nil {
			return hash, nil
		}
	}
	return nil, nil
}

// bcryptTime returns the duration of the latest bcrypt run, varied by up to 2 % either way.
func (a *Authenticator) bcryptTime() time.Duration {
	took := a.took.Load()
	jitter := rand.Int64N(took/25+1) - took/50
	return time.Duration(took + jitter)
}

// finish publishes a flight's result to its waiting requests.
func (a *Authenticator) finish(f *flight, err error) {
	a.mu.Lock()
	if a.flights[f.credential] == f {
		delete(a.flights, f.credential)
	}
	a.mu.Unlock()
	f.err = err
	close(f.done)
}
