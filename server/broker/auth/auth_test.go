package auth

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/crypto/bcrypt"

	"narad/internal/metastore"
	"narad/server/internal/admit"
)

// users is an in-memory user store.
type users struct {
	mu      sync.Mutex
	version uint64
	all     map[string]metastore.User
	reads   int
}

func (u *users) User(name string) (metastore.User, bool) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.reads++
	found, ok := u.all[name]
	return found, ok
}

func (u *users) Users() (all []metastore.User) {
	u.mu.Lock()
	defer u.mu.Unlock()
	for _, user := range u.all {
		all = append(all, user)
	}
	return all
}

func (u *users) Version() uint64 {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.version
}

func (u *users) put(t testing.TB, name, password string, grants ...metastore.Grant) {
	hash, err := bcrypt.GenerateFromPassword([]byte(password), bcrypt.MinCost)
	require.NoError(t, err)
	u.mu.Lock()
	defer u.mu.Unlock()
	u.version++
	u.all[name] = metastore.User{Name: name, PasswordHash: hash, Grants: grants}
}

func (u *users) remove(name string) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.version++
	delete(u.all, name)
}

func (u *users) CreateUser(user metastore.User) error {
	u.mu.Lock()
	defer u.mu.Unlock()
	if _, exists := u.all[user.Name]; exists {
		return metastore.ErrUserExists
	}
	u.version++
	u.all[user.Name] = user
	return nil
}

func (u *users) Confirm() error { return nil }

func newTest(t testing.TB) (*Authenticator, *users) {
	u := &users{all: map[string]metastore.User{}}
	a, err := New(u, Options{Cost: bcrypt.MinCost})
	require.NoError(t, err)
	return a, u
}

func TestVerify(t *testing.T) {
	a, u := newTest(t)
	u.put(t, "ann", "secret")
	require.NoError(t, a.check(t.Context(), "ann", "secret", here))
	for _, c := range [][2]string{{"ann", "Secret"}, {"ann", ""}, {"", "secret"}, {"bob", "secret"}, {"../ann", "secret"}, {"Ann", "secret"}} {
		require.ErrorIs(t, a.check(t.Context(), c[0], c[1], here), ErrCredentials)
	}
}

// bcrypt ignores everything after 72 bytes, which must not let a longer password pass.
func TestLongPassword(t *testing.T) {
	a, u := newTest(t)
	longest := fmt.Sprintf("%072d", 7)
	u.put(t, "ann", longest)
	require.NoError(t, a.check(t.Context(), "ann", longest, here))
	require.ErrorIs(t, a.check(t.Context(), "ann", longest+"x", here), ErrCredentials)
	_, err := a.Hash(t.Context(), "ann", longest+"x")
	require.ErrorIs(t, err, ErrPassword)
	_, err = a.Hash(t.Context(), "ann", "")
	require.ErrorIs(t, err, ErrPassword)
	hash, err := a.Hash(t.Context(), "ann", longest)
	require.NoError(t, err)
	require.NoError(t, bcrypt.CompareHashAndPassword(hash, []byte(longest)))
}

func TestVerifiedCredentials(t *testing.T) {
	a, u := newTest(t)
	u.put(t, "ann", "old")
	u.put(t, "bob", "old")
	require.NoError(t, a.check(t.Context(), "ann", "old", here))
	holdAll(t, a)() // sanity check: the helper takes every slot and releases it
	release := holdAll(t, a)

	// Verified credentials need no slot; other credentials do.
	require.NoError(t, a.check(t.Context(), "ann", "old", here))
	short, cancel := context.WithTimeout(t.Context(), time.Millisecond)
	defer cancel()
	require.ErrorIs(t, a.check(short, "bob", "old", here), context.DeadlineExceeded)
	release()

	u.put(t, "ann", "new") // a password change invalidates the cached credentials
	require.ErrorIs(t, a.check(t.Context(), "ann", "old", here), ErrCredentials)
	require.NoError(t, a.check(t.Context(), "ann", "new", here))
	u.remove("ann")
	require.ErrorIs(t, a.check(t.Context(), "ann", "new", here), ErrCredentials)
	require.NotContains(t, a.known, "ann") // deleted users leave the cache
	u.put(t, "ann", "third")               // a different user with the same name
	require.ErrorIs(t, a.check(t.Context(), "ann", "new", here), ErrCredentials)
	u.put(t, "ann", "new") // same password, different salt
	require.NoError(t, a.check(t.Context(), "ann", "new", here))
}

// holdAll takes every verification slot.
func holdAll(t testing.TB, a *Authenticator) (release func()) {
	all := &admit.Claim{Pool: a.verifying}
	require.NoError(t, all.Take(verifySlots))
	return all.Release
}

const here = "here"

// The password changes while a comparison against the old hash is in flight.
func TestPasswordChangesMeanwhile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, u := newTest(t)
		u.put(t, "ann", "old")
		release := holdAll(t, a)
		result := make(chan error)
		go func() { result <- a.check(t.Context(), "ann", "old", here) }()
		synctest.Wait()
		u.put(t, "ann", "new")
		release()
		require.ErrorIs(t, <-result, ErrCredentials)
		require.ErrorIs(t, a.check(t.Context(), "ann", "old", here), ErrCredentials)
	})
}

func TestNameBudget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, u := newTest(t)
		u.put(t, "ann", "secret")
		u.put(t, "bob", "secret")
		for i := range nameBurst {
			require.ErrorIs(t, a.check(t.Context(), "ann", fmt.Sprint(i), here), ErrCredentials)
		}
		require.ErrorIs(t, a.check(t.Context(), "ann", "x", here), ErrTooMany)
		// The right password gets the same error as a wrong one.
		require.ErrorIs(t, a.check(t.Context(), "ann", "secret", here), ErrTooMany)
		require.NoError(t, a.check(t.Context(), "bob", "secret", here))
		time.Sleep(nameEvery - 1)
		require.ErrorIs(t, a.check(t.Context(), "ann", "x", here), ErrTooMany)
		time.Sleep(time.Nanosecond)
		require.NoError(t, a.check(t.Context(), "ann", "secret", here))
		// The successful attempt was refunded and the credentials are cached, so other clients'
		// failures can no longer lock ann out.
		require.ErrorIs(t, a.check(t.Context(), "ann", "x", here), ErrCredentials)
		require.ErrorIs(t, a.check(t.Context(), "ann", "y", here), ErrTooMany)
		require.NoError(t, a.check(t.Context(), "ann", "secret", here))
		time.Sleep(nameBurst * nameEvery)
		for i := range nameBurst {
			require.ErrorIs(t, a.check(t.Context(), "ann", fmt.Sprint(i), here), ErrCredentials)
		}
		require.ErrorIs(t, a.check(t.Context(), "ann", "z", here), ErrTooMany)
		// Failures are also counted for nonexistent users.
		for i := range nameBurst {
			require.ErrorIs(t, a.check(t.Context(), "nobody", fmt.Sprint(i), here), ErrCredentials)
		}
		require.ErrorIs(t, a.check(t.Context(), "nobody", "x", here), ErrTooMany)
	})
}

// Concurrent attempts are charged the same as sequential ones.
func TestNameBudgetAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, u := newTest(t)
		u.put(t, "ann", "secret")
		results := make(chan error, 100)
		for i := range cap(results) {
			go func() { results <- a.check(t.Context(), "ann", fmt.Sprint(i), here) }()
		}
		looked := 0
		for range cap(results) {
			if err := <-results; err != ErrTooMany {
				require.ErrorIs(t, err, ErrCredentials)
				looked++
			}
		}
		require.Equal(t, nameBurst, looked)
	})
}

func TestNodeBudget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, u := newTest(t)
		u.put(t, "clean", "secret")
		fail := func(name string) error {
			err := a.check(t.Context(), name, fmt.Sprint(time.Now(), name), here)
			require.Error(t, err)
			return err
		}
		var names []string
		for i := range 20 {
			names = append(names, fmt.Sprint("n", i))
			require.ErrorIs(t, fail(names[i]), ErrCredentials) // clean: charged to the name only
		}
		looked := 0
		for round := range 3 {
			for _, name := range names {
				if a.check(t.Context(), name, fmt.Sprint(round), here) == ErrCredentials {
					looked++
				}
			}
		}
		require.Equal(t, nodeBurst, looked)
		require.NoError(t, a.check(t.Context(), "clean", "secret", here))
		require.ErrorIs(t, fail("another"), ErrCredentials)
		time.Sleep(nodeEvery)
		require.ErrorIs(t, fail(names[18]), ErrCredentials)
		require.ErrorIs(t, fail(names[19]), ErrTooMany)
	})
}

func TestBudgetForgets(t *testing.T) {
	now := time.Unix(1000, 0)
	b := newBudget(func() time.Time { return now })
	for i := range 10 * minSweep {
		_, ok := b.take(fmt.Sprint(i), "here", credential{})
		require.True(t, ok)
		now = now.Add(nameEvery)
	}
	require.LessOrEqual(t, len(b.names), minSweep)
	c, _ := b.take("x", "here", credential{})
	require.True(t, c.clean)
	b.refund(c)
	require.True(t, b.names["x"].own.isFull(b.now()))
}

// Cancelling a request does not fail others waiting for the same result, even if it started the
// flight.
func TestOneFlightForAll(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, u := newTest(t)
		u.put(t, "ann", "secret")
		release := holdAll(t, a)
		leaving, leave := context.WithCancel(t.Context())
		results := make(chan error, 100)
		verify := func(ctx context.Context) { results <- a.check(ctx, "ann", "secret", here) }
		go verify(leaving)
		synctest.Wait()
		for range cap(results) - 1 {
			go verify(t.Context())
		}
		synctest.Wait()
		require.Equal(t, 1, a.Queued()) // all requests share one run and are charged once
		require.Len(t, a.flights, 1)
		leave()
		require.ErrorIs(t, <-results, context.Canceled)
		release()
		for range cap(results) - 1 {
			require.NoError(t, <-results)
		}
		require.Empty(t, a.flights)
	})
}

// Once its last waiter is gone, a flight leaves the queue and its attempt is refunded.
func TestAbandonedFlight(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, u := newTest(t)
		u.put(t, "ann", "secret")
		release := holdAll(t, a)
		for i := range 3 * nameBurst {
			ctx, cancel := context.WithCancel(t.Context())
			time.AfterFunc(time.Millisecond, cancel)
			require.ErrorIs(t, a.check(ctx, "ann", fmt.Sprint(i), here), context.Canceled)
			synctest.Wait()
			require.Zero(t, a.Queued())
		}
		require.Empty(t, a.flights)
		require.True(t, a.budget.names["ann"].own.isFull(a.budget.now()))
		release()
		require.NoError(t, a.check(t.Context(), "ann", "secret", here))
	})
}

// Addresses take turns, and attempts with recent failures have only one slot.
func TestFloodDoesNotDelayOtherAddresses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, u := newTest(t)
		for i := range 20 {
			u.put(t, fmt.Sprint("u", i), "secret")
			require.Error(t, a.check(t.Context(), fmt.Sprint("u", i), "x", here))
		}
		u.put(t, "ann", "secret")
		release := holdAll(t, a)
		for i := range 20 {
			go a.check(t.Context(), fmt.Sprint("u", i), "y", here)
		}
		go a.check(t.Context(), "ann", "secret", "home")
		synctest.Wait()
		require.Equal(t, 2, a.verifying.Waiting())
		require.Equal(t, 21, a.Queued())
		release()
	})
}

// A made-up name takes as long as a real one, but holds no slot meanwhile.
func TestUnknownNamesHoldNoSlot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, _ := newTest(t)
		a.took.Store(int64(time.Second))
		began, done := time.Now(), make(chan error)
		for i := range 100 {
			go func() { done <- a.check(t.Context(), fmt.Sprint("x", i), "y", here) }()
		}
		for range 100 {
			require.ErrorIs(t, <-done, ErrCredentials)
			require.InDelta(t, 1, time.Since(began).Seconds(), 0.03)
		}
	})
}

func TestCleanAddressIsNotLockedOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, u := newTest(t)
		u.put(t, "ann", "secret")
		u.put(t, "bob", "secret")
		guesses := func(name string, addresses int) (checked int) {
			for i := range 1000 {
				if a.check(t.Context(), name, fmt.Sprint(i), fmt.Sprint(name, i%addresses)) == ErrCredentials {
					checked++
				}
			}
			return checked
		}
		require.Equal(t, nameBurst, guesses("ann", 1))
		require.NoError(t, a.check(t.Context(), "ann", "secret", "home"))
		require.Equal(t, nameBurst+nameReserve.burst, guesses("bob", 1000), "addresses do not multiply guesses")
	})
}

// A guesser learns nothing from the cache, even if it waits for no refusal.
func TestCacheIsNoOracle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, u := newTest(t)
		u.put(t, "ann", "secret")
		require.NoError(t, a.check(t.Context(), "ann", "secret", "home"))
		gone, cancel := context.WithCancel(t.Context())
		cancel()
		release := holdAll(t, a) // abandoned attempts are refunded
		require.Error(t, a.check(gone, "ann", "x", "evil"))
		require.Error(t, a.check(gone, "ann", "secret", "evil"))
		synctest.Wait()
		release()

		for i := range 100 {
			rotating := fmt.Sprintf("2001:db8:0:%x::/64", i+1)
			for _, from := range []string{"evil", "home", fmt.Sprint("bot", i), rotating} {
				require.Error(t, a.check(t.Context(), "ann", fmt.Sprint(i), from))
			}
		}
		for _, from := range []string{"evil", "bot99", "2001:db8:0:ffff::/64", "2001:db8::/64"} {
			require.ErrorIs(t, a.check(t.Context(), "ann", "secret", from), ErrTooMany, from)
		}
		for _, from := range []string{"home", "clean", "2001:db8:1::/64"} {
			require.NoError(t, a.check(t.Context(), "ann", "secret", from), from)
		}
		for i := range 2 * maxLoginAddresses {
			require.NoError(t, a.check(t.Context(), "ann", "secret", fmt.Sprint(i)))
		}
		require.Len(t, a.known["ann"].logins[0].addresses, maxLoginAddresses)
	})
}

func TestIPv6RotationLeavesReserve(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, u := newTest(t)
		u.put(t, "ann", "secret")
		for i := range 1000 {
			require.Error(t, a.check(t.Context(), "ann", fmt.Sprint(i), fmt.Sprintf("2001:db8:0:%x::/64", i)))
		}
		require.NoError(t, a.check(t.Context(), "ann", "secret", "home"))
	})
}

// An owner who shares the guesser's address gets in by retrying, despite a stale client.
func TestRetryGetsNextAttempt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, u := newTest(t)
		u.put(t, "ann", "secret")
		for i := 0; ; i++ {
			require.Less(t, i, 300, "still locked out after 30 s")
			a.check(t.Context(), "ann", fmt.Sprint(i), here)
			a.check(t.Context(), "ann", "stale", here)
			if i%10 == 9 && a.check(t.Context(), "ann", "secret", here) == nil {
				return
			}
			time.Sleep(100 * time.Millisecond)
		}
	})
}

// A successful attempt is not charged to the shared budget, even if the name has recent failures.
func TestSuccessIsFree(t *testing.T) {
	now := time.Unix(1000, 0)
	b := newBudget(func() time.Time { return now })
	_, ok := b.take("ann", "here", credential{})
	require.True(t, ok)
	for range 10 * nodeBurst {
		c, ok := b.take("ann", "here", credential{})
		require.True(t, ok)
		require.False(t, c.clean)
		b.refund(c)
	}
	require.True(t, b.node.isFull(b.now()))
}

func TestMay(t *testing.T) {
	a, u := newTest(t)
	u.put(t, "writer", "x", metastore.Grant{Action: "produce", Patterns: []string{"orders", "logs.*"}})
	u.put(t, "reader", "x", metastore.Grant{Action: "consume", Patterns: []string{"*"}})
	u.put(t, "maker", "x", metastore.Grant{Action: "create", Patterns: []string{"tmp-*"}})
	u.put(t, "nobody", "x")
	u.put(t, "boss", "x", metastore.Grant{Action: "admin"})
	u.all["root"] = metastore.User{Name: "root", Root: true}
	all := []Action{Produce, Consume, Create, Read, Manage, Admin}
	for _, c := range []struct {
		user, topic, owner string
		want               []Action
	}{
		{"writer", "orders", "", []Action{Produce, Read}},
		{"writer", "orders2", "", nil},
		{"writer", "logs.", "", []Action{Produce, Read}},
		{"writer", "logs.a", "", []Action{Produce, Read}},
		{"writer", "logs", "", nil},
		// Ownership grants neither produce nor consume.
		{"writer", "other", "writer", []Action{Read, Manage}},
		{"writer", "orders", "writer", []Action{Produce, Read, Manage}},
		{"writer", "other", "reader", nil},
		{"reader", "orders", "", []Action{Consume, Read}},
		{"maker", "tmp-1", "", []Action{Create, Read}},
		{"nobody", "orders", "", nil},
		{"nobody", "", "", nil},
		{"boss", "orders", "", all},
		{"root", "orders", "writer", all},
		{"gone", "orders", "gone", nil},
		{"gone", "orders", "", nil},
		{"", "orders", "", nil},
	} {
		var got []Action
		for _, action := range all {
			if a.May(c.user, action, c.topic, c.owner) {
				got = append(got, action)
			}
		}
		require.Equal(t, c.want, got, "%s on %s of %q", c.user, c.topic, c.owner)
	}

	u.put(t, "writer", "x") // revocation takes effect immediately
	require.False(t, a.May("writer", Produce, "orders", ""))
	reads := u.reads
	for range 100 {
		a.May("boss", Produce, "orders", "")
	}
	require.LessOrEqual(t, u.reads-reads, 1)
}

func BenchmarkVerified(b *testing.B) {
	a, u := newTest(b)
	u.put(b, "ann", "secret")
	b.ReportAllocs()
	for b.Loop() {
		if err := a.check(b.Context(), "ann", "secret", here); err != nil {
			b.Fatal(err)
		}
	}
}

// check returns only the error of Verify.
func (a *Authenticator) check(ctx context.Context, name, password, address string) error {
	_, err := a.Verify(ctx, name, password, address)
	return err
}
