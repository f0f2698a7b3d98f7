package auth

import (
	"context"
	"crypto/subtle"

	"golang.org/x/crypto/bcrypt"

	"narad/internal/metastore"
)

// Verify returns nil if the user exists and has this password. Errors: ErrCredentials, ErrTooMany,
// or the error of ctx if it ends first.
func (a *Authenticator) Verify(ctx context.Context, name, password string) error {
	if metastore.ValidateUserName(name) != nil {
		return ErrCredentials // the rules for names are public, so a quick answer reveals nothing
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

// flight is one run of bcrypt, shared by all requests that wait for the same credentials.
type flight struct {
	credential credential
	name       string
	exists     bool
	charge     charge
	waiting    int                // requests that wait for the result; guarded by Authenticator.mu
	cancel     context.CancelFunc // ends the wait for a slot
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
	go a.fly(ctx, f, password, stored)
	return f, nil
}

// leave records that one request no longer waits for a flight. When the last one leaves, a flight
// that has no slot yet is cancelled.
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

// fly runs bcrypt for a flight and publishes the result.
func (a *Authenticator) fly(ctx context.Context, f *flight, password string, stored []byte) {
	defer f.cancel()
	if err := a.verifying.take(ctx, f.charge.clean); err != nil {
		a.budget.refund(f.charge) // the password was not checked
		a.land(f, err)
		return
	}
	if len(password) > PasswordBytesMax {
		// No user has such a password. bcrypt refuses it at once, so a shorter one is compared with
		// the dummy hash to take the usual time.
		password = password[:PasswordBytesMax]
	}
	matches := bcrypt.CompareHashAndPassword(stored, []byte(password)) == nil
	a.verifying.give()
	// The user may have been changed or deleted meanwhile. The result counts only if the stored
	// hash is still the same.
	if now, still := a.account(f.name); !matches || !f.exists || !still ||
		subtle.ConstantTimeCompare(now.user.PasswordHash, stored) != 1 {
		a.land(f, ErrCredentials)
		return
	}
	a.budget.refund(f.charge)
	a.mu.Lock()
	if known := a.known[f.name]; known != nil {
		known.verified = f.credential
	}
	a.mu.Unlock()
	a.land(f, nil)
}

// land publishes the result of a flight to all requests that wait for it.
func (a *Authenticator) land(f *flight, err error) {
	a.mu.Lock()
	if a.flights[f.credential] == f {
		delete(a.flights, f.credential)
	}
	a.mu.Unlock()
	f.err = err
	close(f.done)
}
