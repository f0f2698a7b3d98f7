package broker

import (
	"errors"
	"time"

	"narad/cluster/remote"
	"narad/internal/metastore"
	"narad/server/broker/auth"
	"narad/server/broker/auth/sigv4"
)

// signedService is the service that signatures must name.
const signedService = "sqs"

var (
	// ErrUnknownKey reports an access key that does not exist.
	ErrUnknownKey = Errorf(CodeUnauthenticated, "the access key does not exist")
	// ErrSignature reports a wrong signature. The errors for one that is out of date or meant for
	// another service wrap it.
	ErrSignature = Errorf(CodeUnauthenticated, "%s", sigv4.ErrMismatch)

	errRootKeys = Errorf(CodePermissionDenied, "only the root user may manage its access keys")
)

func signatureError(text string) error {
	return &Error{Code: CodeUnauthenticated, Text: text, Cause: ErrSignature}
}

// keyCredential is an access key. Its secret is never replaced, so it has one version. In
// particular, re-encrypting it ends no call.
type keyCredential auth.Key

var keyExists = []byte{1}

func (k *keyCredential) Version(s *metastore.State, user string) []byte {
	if s.AccessKey(user, k.ID) == nil {
		return nil
	}
	return keyExists
}

// CheckKey is the part of [Call.LoginSigned] that needs no body, so that a front can refuse a
// request before it reads one. Key IDs are no secret, so it does not identify the call.
func (c *Call) CheckKey(sig *sigv4.Signature) error {
	_, _, err := c.findKey(sig)
	if err != nil {
		c.paceLogin()
	}
	return err
}

// LoginSigned verifies the signature of a request with this body, and identifies the call as the
// user of its access key. Errors: [ErrUnknownKey], [ErrSignature], or one that says that the node
// cannot tell.
func (c *Call) LoginSigned(sig *sigv4.Signature, body []byte) error {
	key, state, err := c.findKey(sig)
	if err == nil {
		err = c.b.verifySignature(state, key, sig, body)
	}
	if err != nil {
		c.paceLogin()
		return err
	}
	c.Identify(NewPrincipal(state, key.User, (*keyCredential)(key)))
	return nil
}

func (c *Call) findKey(sig *sigv4.Signature) (*auth.Key, *metastore.State, error) {
	if sig.Service != signedService {
		return nil, nil, signatureError("the signature must be for the service " + signedService)
	}
	if err := sig.CheckTime(c.b.Env().Time()); err != nil {
		return nil, nil, signatureError(err.Error())
	}
	keys, store := c.b.opts.Keys, c.b.queue.Metastore()
	if key, state := keys.Find(store, sig.KeyID); key != nil {
		return key, state, nil
	}

	// The key may be newer than the replica, and clients give up for good on an unknown key.
	if c.b.clustered {
		c.client.Detach()
		c.conn.setVerifying(true)
		err := c.b.catchUp()
		c.conn.setVerifying(false)
		if err != nil {
			return nil, nil, err
		}
	}
	if key, state := keys.Find(store, sig.KeyID); key != nil {
		return key, state, nil
	}
	return nil, nil, ErrUnknownKey
}

// unreadableLogInterval rate-limits logging of keys that cannot be decrypted.
const unreadableLogInterval = 10 * time.Second

func (b *Broker) verifySignature(
	s *metastore.State, key *auth.Key, sig *sigv4.Signature, body []byte,
) error {
	err := b.opts.Keys.Verify(s, key, sig, body)
	if errors.Is(err, sigv4.ErrMismatch) {
		return ErrSignature
	}
	if err == nil {
		return nil
	}
	// The client may well be right, and another node may have the secret.
	if since, logged := b.since(&b.unreadableLogged); !logged || since >= unreadableLogInterval {
		b.mark(&b.unreadableLogged)
		b.opts.Logger.Error("an access key is unusable; restore the secret that encrypted it, "+
			"or replace the key", "user", key.User, "error", err)
	}
	return Errorf(CodeUnavailable, "%s; see its log", auth.ErrKeyUnreadable)
}

// IsRoot reports whether the call's user is the root user, or security is off.
func (c *Call) IsRoot() bool {
	if !c.b.Secured() {
		return true
	}
	u, ok := c.b.state().User(c.User())
	return ok && u.Root
}

// keyHolder returns a user whose access keys the caller may manage: its own, or as an admin those
// of anyone but the root user.
func (c *Call) keyHolder(name string) (metastore.User, error) {
	if name != c.User() {
		if err := c.RequireAdmin(); err != nil {
			return metastore.User{}, err
		}
	}
	u, ok := c.b.state().User(name)
	switch {
	case !ok:
		return u, metastore.ErrUserNotFound
	case u.Root && !c.IsRoot():
		return u, errRootKeys
	}
	return u, nil
}

// AccessKeys returns a user's access keys, oldest first.
func (c *Call) AccessKeys(user string) ([]metastore.AccessKey, error) {
	u, err := c.keyHolder(user)
	return u.AccessKeys, err
}

// CreateAccessKey gives a user a new access key. Its secret cannot be retrieved later.
func (c *Call) CreateAccessKey(user string, now time.Time) (id, secret string, err error) {
	err = c.Change(func() error {
		if _, err := c.keyHolder(user); err != nil {
			return err
		}
		// During a rotation, some nodes could not decrypt the key.
		if c.b.clustered && c.b.Secured() && c.b.opts.Remotes != nil {
			if err := c.b.opts.Remotes.CheckCanEncrypt(); err != nil {
				return RemoteError(err)
			}
		}
		id, secret, err = c.b.opts.Keys.Create(c.Store(), user, c.User(), now)
		return err
	})
	if err == nil {
		c.b.opts.Logger.Info("access key created", "user", user, "key", id, "by", c.User())
	}
	return id, secret, err
}

// DeleteAccessKey removes an access key, which ends its waiting receives on every node.
func (c *Call) DeleteAccessKey(user, id string) error {
	err := c.Change(func() error {
		if _, err := c.keyHolder(user); err != nil {
			return err
		}
		return c.Store().Propose(func(*metastore.State) (metastore.Change, error) {
			return metastore.DeleteAccessKey(user, id), nil
		})
	})
	if err == nil {
		c.b.opts.Logger.Info("access key deleted", "user", user, "key", id, "by", c.User())
	}
	return err
}

// Reencrypt encrypts the passwords of remotes and the access keys with the current cluster secret.
// The result lists keys by their IDs. It needs [Options.Remotes], and is idempotent.
func (c *Call) Reencrypt() (done remote.Reencryption, err error) {
	err = c.Change(func() error {
		if err := c.RequireAdmin(); err != nil {
			return err
		}
		// This also checks that every node has the secret.
		if done, err = c.b.opts.Remotes.Reencrypt(c.Guard); err != nil {
			return err
		}
		return c.reencryptKeys(&done)
	})
	return done, err
}

func (c *Call) reencryptKeys(done *remote.Reencryption) error {
	for key := range c.b.state().AccessKeys() {
		changed, err := c.b.opts.Keys.Reencrypt(c.Store(), *key)
		_, vetoed := errors.AsType[*Error](err)
		switch {
		case vetoed:
			return err
		case errors.Is(err, metastore.ErrAccessKeyNotFound), errors.Is(err, metastore.ErrUserNotFound):
			// It has been deleted meanwhile.
		case err != nil:
			done.Failed = append(done.Failed, remote.Unsealed{Name: key.ID, Reason: err.Error()})
		case changed:
			done.Reencrypted = append(done.Reencrypted, key.ID)
		default:
			done.Current = append(done.Current, key.ID)
		}
	}
	return nil
}
