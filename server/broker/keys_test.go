package broker

import (
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/engine/private"
	"narad/internal/metastore"
	"narad/server/broker/auth"
	"narad/server/broker/auth/sigv4"
	"narad/server/internal/admit"
)

var oldSecret, newSecret = strings.Repeat("1", 32), strings.Repeat("2", 32)

// Signed returns the signature of a request without a body.
func Signed(id, secret, service string, at time.Time) *sigv4.Signature {
	r := httptest.NewRequest("POST", "/", nil)
	sigv4.Sign(r, nil, id, secret, "local", service, at)
	sig, err := sigv4.Parse(r)
	if err != nil {
		panic(err)
	}
	return sig
}

// withKey returns a rig in which "ann" has an access key.
func withKey(t *testing.T, o auth.KeyOptions) (r *rig, id, secret string) {
	r, c := withAnn(t)
	r.opts.Keys = auth.NewKeys(o)
	id, secret, err := c.CreateAccessKey("ann", time.Now())
	require.NoError(t, err)
	require.Regexp(t, `^[A-Z0-9]{20} [A-Z0-9]{40}$`, id+" "+secret)
	return r, id, secret
}

func (r *rig) loginSigned(id, secret string) error {
	return r.begin().LoginSigned(Signed(id, secret, "sqs", time.Now()), nil)
}

// SQS-31
func TestLoginSigned(t *testing.T) {
	r, id, secret := withKey(t, auth.KeyOptions{Secret: oldSecret})
	now := time.Now()
	for _, c := range []struct {
		sig         *sigv4.Signature
		early, want error
	}{
		{Signed(id, "wrong", "sqs", now), nil, ErrSignature},
		{Signed(id, "pw", "sqs", now), nil, ErrSignature},
		{Signed(id, secret, "s3", now), ErrSignature, ErrSignature},
		{Signed(id, secret, "sqs", now.Add(-time.Hour)), ErrSignature, ErrSignature},
		{Signed("ann", secret, "sqs", now), ErrUnknownKey, ErrUnknownKey},
	} {
		call := r.begin()
		require.ErrorIs(t, call.CheckKey(c.sig), c.early)
		require.ErrorIs(t, call.LoginSigned(c.sig, nil), c.want)
		require.Empty(t, call.User())
	}
	require.NoError(t, r.loginSigned(id, secret))
}

// The body is read before its sender is known.
func TestSignedBodyIsChargedToItsUser(t *testing.T) {
	r, id, secret := withKey(t, auth.KeyOptions{Secret: oldSecret})
	pool := admit.NewPool(admit.Limit{Capacity: 100, PerTenant: 10})
	r.limits.Memory = pool
	c := r.begin()
	require.NoError(t, c.ReserveMemory(10))
	require.NoError(t, c.LoginSigned(Signed(id, secret, "sqs", time.Now()), nil))
	require.True(t, r.begin().memory.Try(10), "the address has its share back")
	require.False(t, (&admit.Claim{Pool: pool, Tenant: admit.Tenant{Name: "ann"}}).Try(1))
}

// SQS-31
func TestFailedSignaturesArePaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, id, secret := withKey(t, auth.KeyOptions{Secret: oldSecret})
		for _, guess := range []string{id, "UNKNOWN"} {
			began := time.Now()
			for range 100 {
				require.Error(t, r.loginSigned(guess, "wrong"))
			}
			require.Greater(t, time.Since(began), 10*time.Second)
		}
		began := time.Now()
		require.NoError(t, r.loginSigned(id, secret))
		require.Zero(t, time.Since(began), "guessing does not delay the owner")
	})
}

// lagging is a member whose replica changes when it catches up.
type lagging struct {
	Queue
	catchUp func() error
}

func (lagging) SingleNode() bool { return false }
func (q lagging) CatchUp() error { return q.catchUp() }

// SQS-32
func TestUnknownKeyCatchesUp(t *testing.T) {
	r, id, secret := withKey(t, auth.KeyOptions{Secret: oldSecret})
	store := r.engine.Metastore()
	apply := func(c metastore.Change) error {
		return store.Propose(func(*metastore.State) (metastore.Change, error) { return c, nil })
	}
	key := *store.State().AccessKey("ann", id)
	require.NoError(t, apply(metastore.DeleteAccessKey("ann", id)))

	catchUp := func() error { return nil }
	r.Broker = New(lagging{r.queue, func() error { return catchUp() }}, r.opts)
	require.Equal(t, ErrUnknownKey, r.loginSigned(id, secret))
	catchUp = func() error { return engine.ErrUnavailable }
	require.Equal(t, CodeUnavailable, codeOf(r.loginSigned(id, secret)))
	catchUp = func() error { return apply(metastore.CreateAccessKey(key)) }
	require.NoError(t, r.loginSigned(id, secret))
	catchUp = func() error { return engine.ErrUnavailable }
	require.NoError(t, r.loginSigned(id, secret), "a known key needs no leader")
}

// SQS-32
func TestDenialCatchesUp(t *testing.T) {
	for action, name := range map[auth.Action]string{
		auth.Produce: "produce", auth.Consume: "consume", auth.Create: "create", auth.Read: "consume",
	} {
		r, _ := withAnn(t)
		_, err := r.engine.CreateTopic(engine.TopicSpec{Name: "q", DurableLeases: true})
		require.NoError(t, err)
		var catchUp func() error
		r.Broker = New(lagging{r.queue, func() error { return catchUp() }}, r.opts)
		open := func() error {
			c := r.begin()
			require.NoError(t, c.Login("ann", "pw"))
			_, err := c.DurableTopic(action, "q")
			return err
		}

		catchUp = func() error { return nil }
		require.Equal(t, CodePermissionDenied, codeOf(open()))
		catchUp = func() error { return engine.ErrUnavailable }
		require.Equal(t, CodeUnavailable, codeOf(open()))
		catchUp = func() error {
			return r.engine.Metastore().SetGrants("ann", []metastore.Grant{{Action: name, Patterns: []string{"q"}}}, 1)
		}
		require.NoError(t, open())
		catchUp = func() error { return engine.ErrUnavailable }
		require.NoError(t, open(), "a known grant needs no leader")
	}
}

// SQS-33
func TestSenderCannotBeForged(t *testing.T) {
	r, _ := withAnn(t, metastore.Grant{Action: "produce", Patterns: []string{"q"}})
	_, err := r.engine.CreateTopic(engine.TopicSpec{Name: "q", DurableLeases: true})
	require.NoError(t, err)
	single := func(c *Call, m engine.Message) error {
		_, err := c.Produce(m)
		return err
	}
	batch := func(c *Call, m engine.Message) error {
		require.NoError(t, c.PrepareBatch("q", []engine.Message{m}, 0))
		return c.FinishBatch()
	}
	for _, produce := range []func(*Call, engine.Message) error{single, batch} {
		for _, sender := range []string{"ann", "root"} {
			sent := []engine.Attribute{
				{Name: SenderAttribute, Type: "String", Value: sender}, {Name: "a", Type: "String", Value: "b"},
			}
			c := r.begin()
			require.NoError(t, c.Login("ann", "pw"))
			m := engine.Message{Topic: "q", Payload: []byte("job"), Attributes: slices.Clone(sent)}
			require.NoError(t, produce(c, m))

			d, err := r.engine.Consume(&private.ConsumeRequest{Topic: "q", Wait: time.Minute, Visibility: time.Hour})
			require.NoError(t, err)
			if sender != "ann" {
				sent = sent[1:]
			}
			require.Equal(t, sent, d.Attributes)
		}
	}

	r.Broker = New(r.queue, Options{}) // without security, there is no sender
	forged := []engine.Attribute{{Name: SenderAttribute, Type: "String", Value: "root"}}
	require.NoError(t, batch(r.begin(), engine.Message{Payload: []byte("job"), Attributes: forged}))
	d, err := r.engine.Consume(&private.ConsumeRequest{Topic: "q", Wait: time.Minute})
	require.NoError(t, err)
	require.Empty(t, d.Attributes)
}

// SQS-30
func TestKeysSurviveRotation(t *testing.T) {
	dir := t.TempDir()
	file := filepath.Join(dir, auth.KeySecretFile)
	r, id, secret := withKey(t, auth.KeyOptions{DataDir: dir, SingleNode: true})
	info, err := os.Stat(file)
	require.NoError(t, err)
	require.Zero(t, info.Mode()&0o077)
	restart := func(o auth.KeyOptions) { r.opts.Keys = auth.NewKeys(o) }

	// The single node joins a cluster, which later rotates its secret.
	for _, o := range []auth.KeyOptions{
		{Secret: oldSecret, DataDir: dir}, {Secret: newSecret, PreviousSecret: oldSecret},
	} {
		restart(auth.KeyOptions{Secret: o.Secret})
		require.Equal(t, CodeUnavailable, codeOf(r.loginSigned(id, secret)))

		restart(o)
		running := r.begin()
		require.NoError(t, running.LoginSigned(Signed(id, secret, "sqs", time.Now()), nil))
		for _, want := range []bool{true, false} {
			changed, err := r.Keys().Reencrypt(r.engine.Metastore(), *r.state().AccessKey("ann", id))
			require.NoError(t, err)
			require.Equal(t, want, changed)
		}
		require.True(t, running.principal.validIn(r.state()), "re-encryption revokes nothing")

		restart(auth.KeyOptions{Secret: o.Secret})
		require.NoError(t, r.loginSigned(id, secret))
	}
	records, err := r.state().Records()
	require.NoError(t, err)
	for _, record := range records {
		require.NotContains(t, string(record.Value), secret)
	}
}

func TestKeysNeedASecret(t *testing.T) {
	dir := t.TempDir()
	r, _ := withAnn(t)
	create := func(o auth.KeyOptions) error {
		_, _, err := auth.NewKeys(o).Create(r.engine.Metastore(), "ann", "", time.Now())
		return err
	}
	require.ErrorIs(t, create(auth.KeyOptions{Secret: "weak", DataDir: dir}), auth.ErrWeakSecret)
	require.NoError(t, os.WriteFile(filepath.Join(dir, auth.KeySecretFile), nil, 0o600))
	require.ErrorContains(t, create(auth.KeyOptions{DataDir: dir, SingleNode: true}), "holds no secret")
}
