package auth

import (
	"context"
	"crypto/subtle"

	"golang.org/x/crypto/bcrypt"

	"narad/internal/metastore"
)

// Verify returns nil if the user exists and has this password. Otherwise it returns ErrCredentials,
// ErrTooMany or ctx's error.
func (a *Authenticator) Verify(ctx context.Context, name, password string) error {
	if metastore.ValidateUserName(name) != nil {
		return ErrCredentials // the naming rules are public, so failing fast reveals nothing
	}
	account, exists := a.account(name)
	stored := account.user.PasswordHash
	if !exists || CheckPassword(password) != nil {
		stored, exists = a.dummy, false
	}
	c := a.credential(name, stored, password)
	if exists && subtle.ConstantTimeCompare(c[:], account.verified[:]) == 1 {
		return nil
	}
	f, err := a.join(c, name, password, stored, exists)
	if err != nil {
		return err
	}
	select {
	case <-f.done:
		return f.err
	case <-ctx.Done():
		a.leave(f)
		return ctx.Err()
	}
}

// flight is one bcrypt run, shared by all concurrent requests with the same credentials.
type flight struct {
	credential credential
	name       string
	exists     bool
	charge     charge
	waiting    int                // requests waiting for the result; guarded by Authenticator.mu
	cancel     context.CancelFunc // cancels the wait for a slot
	done       chan struct{}      // closed after err is set
	err        error
}

// join returns the flight for these credentials. If there is none, join charges the budget and
// starts one; joining an existing flight costs nothing.
func (a *Authenticator) join(
	c credential, name, password string, stored []byte, exists bool,
) (*flight, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if f, ok := a.flights[c]; ok {
		f.waiting++
		return f, nil
	}
	charge, ok := a.budget.take(name)
	if !ok {
		return nil, ErrTooMany
	}
	ctx, cancel := context.WithCancel(context.Background())
	f := &flight{
		credential: c, name: name, exists: exists, charge: charge,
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
	if f.waiting--; f.waiting > 0 {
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
	if err := a.verifying.take(ctx, f.charge.clean); err != nil {
		a.budget.refund(f.charge) // the password was not checked
		a.finish(f, err)
		return
	}
	if len(password) > MaxPasswordBytes {
		// No user has such a password, but bcrypt would reject it immediately. Compare a shorter
		// one with the dummy hash to take the usual time.
		password = password[:MaxPasswordBytes]
	}
	matches := bcrypt.CompareHashAndPassword(stored, []byte(password)) == nil
	a.verifying.give()
	// The user may have been changed or deleted meanwhile. The result counts only if the stored
	// hash is still the same.
	if now, still := a.account(f.name); !matches || !f.exists || !still ||
		subtle.ConstantTimeCompare(now.user.PasswordHash, stored) != 1 {
		a.finish(f, ErrCredentials)
		return
	}
	a.budget.refund(f.charge)
	a.mu.Lock()
	if known := a.known[f.name]; known != nil {
		known.verified = f.credential
	}
	a.mu.Unlock()
	a.finish(f, nil)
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
