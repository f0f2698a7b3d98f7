package broker

import (
	"bytes"
	"context"
	"errors"

	"narad/internal/metastore"
	"narad/server/broker/auth"
	"narad/server/internal/admit"
)

// Credential is something that a user authenticates with, such as a password or an access key.
type Credential interface {
	// Version identifies the credential's secret in s. It differs after the secret has been
	// replaced, and is empty if the credential or the user does not exist. It must not block.
	Version(s *metastore.State, user string) []byte
}

// passwordCredential is a user's newest password, for a task that acts without a login. Hashes are
// salted, so the version also differs for a new user with the same name and password.
type passwordCredential struct{}

func (passwordCredential) Version(s *metastore.State, user string) []byte {
	return s.PasswordHash(user)
}

// Principal is an authenticated user, together with the version of the credential that was
// verified. It is valid only while that version is current. The zero value is anonymous.
type Principal struct {
	user       string
	credential Credential
	version    []byte
	asOf       *metastore.State // the state that version was read from
}

// NewPrincipal returns the principal of a user whose credential has been verified. s must have been
// read before the verification. A later state could hold a secret that the client never proved.
func NewPrincipal(s *metastore.State, user string, credential Credential) Principal {
	return Principal{user: user, credential: credential, version: credential.Version(s, user), asOf: s}
}

func (p *Principal) anonymous() bool { return p.credential == nil }

// validIn reports whether the principal's credential is current in s.
func (p *Principal) validIn(s *metastore.State) bool {
	if p.anonymous() || len(p.version) == 0 {
		return false
	}
	return bytes.Equal(p.version, p.credential.Version(s, p.user))
}

// User returns the name of the call's user, which is empty if the call is anonymous.
func (c *Call) User() string { return c.principal.user }

// Identify makes the call act as p, and charges the call and its connection to p's user. An
// anonymous call is charged to the client's address, and has no rights unless security is off. A
// front calls Identify or Login before anything that takes resources. What the call holds
// already is charged to the new tenant.
func (c *Call) Identify(p Principal) {
	c.principal = p
	tenant := admit.Tenant{Name: p.user}
	if p.anonymous() {
		tenant = admit.Tenant{Name: c.client.Address(), Anonymous: c.b.Secured()}
	} else if c.conn != nil {
		c.conn.chargeTo(tenant)
	}
	c.setTenant(tenant)
}

// Login verifies a password and identifies the call as its user. The error does not reveal whether
// the name or the password was wrong.
func (c *Call) Login(user, password string) error {
	p, err := c.verify(user, password)
	if err != nil {
		return err
	}
	c.password = password
	c.Identify(p)
	return nil
}

// VerifyPassword checks a password of the call's user. A mismatch counts as a failed login, and
// returns [ErrCredentials].
func (c *Call) VerifyPassword(password string) error {
	_, err := c.verify(c.User(), password)
	return err
}

func (c *Call) verify(user, password string) (Principal, error) {
	passwords, err := c.b.passwords()
	if err != nil {
		return Principal{}, err
	}
	state := c.b.state()
	address := c.client.Address()

	c.conn.setVerifying(true)
	login, err := passwords.Verify(c.client.Context(), user, password, address)
	c.conn.setVerifying(false)
	switch {
	case err == nil:
		return NewPrincipal(state, user, login), nil
	case errors.Is(err, context.Canceled), errors.Is(err, context.DeadlineExceeded):
		return Principal{}, ErrClientLeft
	}

	c.paceLogin()
	if errors.Is(err, auth.ErrTooMany) {
		c.b.limits.refused(auth.LimitFailures)
		return Principal{}, refusalError(&admit.Refusal{Limit: auth.LimitFailures})
	}
	return Principal{}, ErrCredentials
}

// paceLogin holds a failed login back if its address has had many.
func (c *Call) paceLogin() {
	c.cpu.Release()
	address := admit.Tenant{Name: c.client.Address(), Anonymous: true}
	c.holdBack(c.b.limits.Failures.Delay(address, loginCost))
}

// HashPassword hashes a new password, at the expense of the call's tenant.
func (c *Call) HashPassword(password string) ([]byte, error) {
	passwords, err := c.b.passwords()
	if err != nil {
		return nil, err
	}
	hash, err := passwords.Hash(c.client.Context(), c.tenant().Name, password)
	if err != nil && c.disconnected() {
		return nil, ErrClientLeft
	}
	return hash, err
}
