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

// Verify returns nil if the user exists and has this password. Otherwise it returns ErrCredentials,
// ErrTooMany or ctx's error. address identifies the client; for IPv6 it is a /64 in CIDR notation.
func (a *Authenticator) Verify(ctx context.Context, name, password, address string) error {
	if metastore.ValidateUserName(name) != nil {
		return ErrCredentials // the naming rules are public, so failing fast reveals nothing
	}

	// An unknown user and an impossible password take the same path as a wrong password (A2).
	account, exists := a.account(name)
	stored := account.user.PasswordHash
	if !exists || CheckPassword(password) != nil {
		stored, exists = a.dummy, false
	}
	c := a.credential(name, stored, password)

	if login := account.login; login != nil { // A1, within the limits of A9
		matches := subtle.ConstantTimeCompare(c[:], login.credential[:]) == 1
		if matches && login.seen(address) {
			return nil
		}
		if a.budget.compareCached(address, matches) {
			login.add(address)
			return nil
		}
	}

	f, err := a.join(c, name, password, address, stored, exists)
	if err != nil {
		return err
	}
	select {
	case <-f.done:
		if f.login != nil {
			f.login.add(address)
		}
		return f.err
	case <-ctx.Done():
		a.leave(f)
		return ctx.Err()
	}
}

// login is a credential that bcrypt has accepted, with the addresses that have presented it.
type login struct {
	credential credential

	mu        sync.RWMutex
	addresses map[string]bool
}

// maxLoginAddresses limits the addresses remembered for one user.
const maxLoginAddresses = 1024

func (l *login) seen(address string) bool {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.addresses[address]
}

// add remembers an address, evicting an arbitrary one if there are too many.
func (l *login) add(address string) {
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
	login      *login             // nil on failure
	err        error
}

// join returns the flight for these credentials. If there is none, join charges the budget and
// starts one; joining an existing flight costs nothing.
func (a *Authenticator) join(
	c credential, name, password, address string, stored []byte, exists bool,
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
func (a *Authenticator) run(ctx context.Context, f *flight, password string, stored []byte) {
	defer f.cancel()
	matches, err := a.compare(ctx, f, password, stored)
	if err != nil {
		a.budget.refund(f.charge) // the password was not checked
		a.finish(f, err)
		return
	}

	// The user may have been changed or deleted meanwhile. The result counts only if the stored
	// hash is still the same.
	now, stillExists := a.account(f.name)
	unchanged := stillExists && subtle.ConstantTimeCompare(now.user.PasswordHash, stored) == 1
	if !matches || !unchanged {
		a.budget.fail(f.charge)
		a.finish(f, ErrCredentials)
		return
	}
	a.budget.refund(f.charge)
	f.login = a.cacheLogin(f, stored)
	a.finish(f, nil)
}

// cacheLogin caches the credential of a successful flight (A1). It returns nil if the user's hash
// is no longer stored.
func (a *Authenticator) cacheLogin(f *flight, stored []byte) *login {
	a.mu.Lock()
	defer a.mu.Unlock()
	known := a.known[f.name]
	if known == nil || !bytes.Equal(known.user.PasswordHash, stored) {
		return nil
	}
	if known.login == nil {
		known.login = &login{credential: f.credential, addresses: map[string]bool{}}
	}
	return known.login
}

// compare waits for a slot and reports whether the password matches. It fails only if ctx ends
// before there is a slot.
func (a *Authenticator) compare(
	ctx context.Context, f *flight, password string, stored []byte,
) (bool, error) {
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
		return false, err
	}
	if err := slot.Wait(ctx, 1, 0); err != nil {
		return false, err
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
		return false, nil
	}

	began := time.Now()
	err := bcrypt.CompareHashAndPassword(stored, []byte(password))
	a.took.Store(int64(time.Since(began)))
	return err == nil, nil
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
