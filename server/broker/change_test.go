package broker

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/crypto/bcrypt"

	"narad/engine"
	"narad/internal/metastore"
	"narad/server/broker/auth"
)

// withAnn returns a secured rig with the user "ann", whose password is "pw", and her logged-in call.
func withAnn(t *testing.T, grants ...metastore.Grant) (*rig, *Call) {
	r := newRig(t, Options{})
	store := r.engine.Metastore()
	users, err := auth.New(store, auth.Options{Cost: bcrypt.MinCost})
	require.NoError(t, err)
	r.Broker = New(r.queue, Options{Users: users})
	require.NoError(t, store.CreateUser(metastore.User{Name: "ann", PasswordHash: hashOf(t, "pw"), Grants: grants}))
	c := r.begin()
	require.NoError(t, c.Login("ann", "pw"))
	return r, c
}

func hashOf(t *testing.T, password string) []byte {
	hash, err := bcrypt.GenerateFromPassword([]byte(password), bcrypt.MinCost)
	require.NoError(t, err)
	return hash
}

// The grants are checked against the state that the change is applied to.
func TestDeadLetterGrantsAreGuarded(t *testing.T) {
	r, c := withAnn(t,
		metastore.Grant{Action: "consume", Patterns: []string{"jobs"}},
		metastore.Grant{Action: "produce", Patterns: []string{"dead"}})
	require.NoError(t, c.requireDeadLetterRights("jobs", "dead"))
	r.withSchema("dead", "")
	require.ErrorContains(t, c.Guard(r.state()), "ask its owner")
}

// The password is set between a login on a stale replica and the change's catch-up.
func TestPasswordSetBeforeCatchUp(t *testing.T) {
	for password, want := range map[string]error{"pw": nil, "other": ErrCredentials} {
		r, c := withAnn(t)
		require.NoError(t, r.engine.Metastore().SetPassword("ann", hashOf(t, password), 1))
		require.Equal(t, want, c.Change(func() error { return nil }))
	}
}

// A front that forgets to authenticate gets no rights.
func TestAnonymousCallsHaveNoRights(t *testing.T) {
	r, _ := withAnn(t)
	_, err := r.begin().Produce(engine.Message{Topic: "t", Payload: []byte("1")})
	require.Equal(t, CodePermissionDenied, codeOf(err))
	require.Equal(t, ErrCredentials, r.begin().Change(func() error { return nil }))
}

// A front may leave the number of partitions to the engine.
func TestQuotaCountsDefaultPartitions(t *testing.T) {
	r, c := withAnn(t, metastore.Grant{Action: "create", Patterns: []string{"*"}})
	r.opts.OpenFiles = func() int { return 8 } // allows two partitions
	_, err := c.CreateTopic(NewTopic{Spec: engine.TopicSpec{Name: "t"}})
	require.Error(t, err)
	require.Equal(t, CodeQuotaExceeded, c.Explain(err, "t").Code)
}

// RET-11
func TestLossIncludesWhatIsAboutToExpire(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, Options{})
		_, err := r.engine.CreateTopic(engine.TopicSpec{Name: "t", Retention: 24 * time.Hour})
		require.NoError(t, err)
		require.NoError(t, r.engine.ProduceBatch("t", []engine.Message{{Payload: []byte("job")}}))
		for _, want := range []Loss{{}, {Unacked: 1}} {
			time.Sleep(20 * time.Minute)
			r.do(func(c *Call) error {
				loss, err := c.LossFrom("t", engine.TopicPatch{Retention: new(time.Hour)})
				require.Equal(t, want, loss)
				return err
			})
		}
	})
}
