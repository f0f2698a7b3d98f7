package remote

import (
	"bytes"
	"cmp"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"narad/internal/metastore"
	"narad/internal/phrase"
	"narad/internal/secretbox"
)

// Password length limits, in bytes.
const (
	minPassword = 24
	maxPassword = 72
)

// ErrPrecondition means that the cluster is not configured to store passwords or access keys.
var ErrPrecondition = errors.New("the cluster cannot store the password")

// Edit holds the fields of a remote that a request sets.
type Edit struct {
	URL      *string         `json:"url"`
	Username *string         `json:"username"`
	Password *string         `json:"password"`
	CAPEM    *string         `json:"ca_pem"`
	Limits   json.RawMessage `json:"limits"` // a subset of metastore.RemoteLimits
}

func invalid(format string, args ...any) error {
	return fmt.Errorf("%w remote: %w", metastore.ErrInvalid, phrase.Errorf(format, args...))
}

// Enabled reports whether this node may use remotes. If not, only reading and detaching work.
func (m *Remotes) Enabled() bool { return m.opts.Connector != nil }

// Restricted reports whether the operator has configured a host allowlist.
func (m *Remotes) Restricted() bool { return m.Enabled() && m.opts.Connector.Restricted() }

// List returns all remotes. The caller must not modify the result.
func (m *Remotes) List() []*metastore.Remote { return m.store.State().Remotes() }

// Get returns a remote. It checks with the leader before returning metastore.ErrRemoteNotFound.
func (m *Remotes) Get(name string) (*metastore.Remote, error) {
	if m.store.State().Remote(name) == nil {
		if err := m.store.Confirm(); err != nil {
			return nil, err
		}
	}
	if r := m.store.State().Remote(name); r != nil {
		return r, nil
	}
	return nil, metastore.ErrRemoteNotFound
}

// Create adds a remote on behalf of the user by. It does not contact the other cluster. It may fail
// with ErrInsecure, ErrPrecondition, *QuotaError or the errors of [metastore.PutRemote].
func (m *Remotes) Create(name string, e Edit, by string, guards ...metastore.Guard) error {
	if e.URL == nil || e.Username == nil || e.Password == nil {
		return invalid("url, username and password are required")
	}
	id := m.env.Seed("remote id")
	fresh := &metastore.Remote{
		Name: name, ID: hex.EncodeToString(id[:8]), Limits: metastore.DefaultRemoteLimits,
		CreatedAt: m.unixNow(), CreatedBy: by,
	}
	return m.put(e, by, func(*metastore.State) *metastore.Remote { return fresh }, guards...)
}

// Update changes a remote. It returns the errors of Create, and metastore.ErrRemoteNotFound.
func (m *Remotes) Update(name string, e Edit, by string, guards ...metastore.Guard) error {
	current := func(s *metastore.State) *metastore.Remote { return s.Remote(name) }
	return m.put(e, by, current, guards...)
}

// put applies an edit to the remote that base returns, and stores the result. base is called for
// each state that the change is planned on, and returns nil if the remote does not exist.
func (m *Remotes) put(
	e Edit, by string, base func(*metastore.State) *metastore.Remote, guards ...metastore.Guard,
) error {
	if !m.Enabled() {
		return ErrInsecure
	}
	if e.Password != nil {
		if !m.opts.HopEncrypted {
			return fmt.Errorf("%w: set http.tls_cert_file, or put TLS in front of the node and set "+
				"remotes.api_hop_encrypted", ErrPrecondition)
		}
		if err := m.CheckCanEncrypt(); err != nil {
			return err
		}
	}

	err := m.write(func(s *metastore.State) (metastore.Change, error) {
		if base(s) == nil {
			return metastore.Change{}, metastore.ErrRemoteNotFound
		}
		r := *base(s)
		err := m.edit(&r, e, by)
		return metastore.PutRemote(r), err
	}, guards...)
	if err == nil && e.Password != nil {
		m.opts.Event(Sealed{})
	}
	return err
}

// write applies a change to a remote. A rejected change does not count against the quota.
func (m *Remotes) write(plan metastore.Plan, guards ...metastore.Guard) error {
	if err := m.dryRun(plan); err != nil {
		return err
	}
	if err := m.spend(remoteWrites); err != nil {
		return err
	}
	return m.fanout.Change(plan, guards...)
}

// dryRun returns the error that plan would get now.
func (m *Remotes) dryRun(plan metastore.Plan) error {
	if err := m.store.Confirm(); err != nil {
		return err
	}
	state := m.store.State()
	c, err := plan(state)
	if err == nil {
		_, err = state.Apply(c)
	}
	return err
}

func setIfGiven(field, given *string) {
	if given != nil {
		*field = *given
	}
}

// edit applies e to r and validates the result. It encrypts the password, if one is given.
func (m *Remotes) edit(r *metastore.Remote, e Edit, by string) error {
	before := binding(r)
	setIfGiven(&r.URL, e.URL)
	setIfGiven(&r.Username, e.Username)
	setIfGiven(&r.CAPEM, e.CAPEM)
	if e.Limits != nil {
		d := json.NewDecoder(bytes.NewReader(e.Limits))
		d.DisallowUnknownFields()
		if d.Decode(&r.Limits) != nil {
			return invalid("limits has an unknown field, or a value of the wrong type")
		}
	}

	// Connect only validates the URL and the certificates. It does not use the network.
	conn, err := m.opts.Connector.Connect(r)
	if err != nil {
		return fmt.Errorf("%w remote: %w", metastore.ErrInvalid, err)
	}
	conn.Close()

	if e.Password != nil {
		return m.setPassword(r, *e.Password, by)
	}
	if !bytes.Equal(before, binding(r)) {
		// Otherwise any administrator could send the stored password to any host.
		return invalid("changing {url}, {username} or {ca_pem} requires the password")
	}
	return nil
}

// setPassword stores a new password in r. The fields that it is bound to must be final (M5).
func (m *Remotes) setPassword(r *metastore.Remote, password, by string) error {
	if len(password) < minPassword || len(password) > maxPassword {
		return invalid("the password must be %d to %d bytes long", minPassword, maxPassword)
	}
	r.CredentialVersion++
	r.Password.SetAt = m.unixNow()
	r.Password.SetBy = by
	m.encrypt(r, password)
	return nil
}

func (m *Remotes) encrypt(r *metastore.Remote, password string) {
	encrypt(secret(m.opts.Secret), r, password, m.env.Seed("remote salt"))
	r.Password.SealedAt = m.unixNow()
}

// CheckCanEncrypt checks that the cluster secret is strong and that every responsive node has it.
// The error wraps ErrPrecondition.
func (m *Remotes) CheckCanEncrypt() error {
	if len(m.opts.Secret) < secretbox.MinSecretBytes {
		return fmt.Errorf("%w: NARAD_CLUSTER_SECRET must be at least %d random characters",
			ErrPrecondition, secretbox.MinSecretBytes)
	}
	for _, r := range m.Nodes() {
		switch {
		case r.Insecure:
			return fmt.Errorf("%w: security is off on %s", ErrPrecondition, r.Node)
		case !r.Silent && !slices.Contains(r.Keys, m.Key().Version):
			return fmt.Errorf("%w: %s lacks this node's cluster secret", ErrPrecondition, r.Node)
		}
	}
	return nil
}

// Delete removes a remote. It may fail with *QuotaError or the errors of [metastore.DeleteRemote].
func (m *Remotes) Delete(name string, force bool, guards ...metastore.Guard) error {
	return m.write(metastore.DeleteRemote(name, force), guards...)
}

// Key describes this node's current secret.
type Key struct {
	Version string `json:"key_version"`
	// FirstSealedAt is the Unix time of the oldest stored password under this secret.
	FirstSealedAt int64 `json:"first_sealed_at,omitempty"`
	AgeSeconds    int64 `json:"age_seconds"`
	Seals         int   `json:"-"` // stored passwords
}

// Key describes the current secret.
func (m *Remotes) Key() Key {
	k := Key{Version: secret(m.opts.Secret).Version()}
	for _, r := range m.List() {
		if r.Password.KeyVersion != k.Version {
			continue
		}
		k.Seals++
		if k.Seals == 1 || r.Password.SealedAt < k.FirstSealedAt {
			k.FirstSealedAt = r.Password.SealedAt
			k.AgeSeconds = max(m.unixNow()-r.Password.SealedAt, 0)
		}
	}
	return k
}

// Reencryption lists the remotes by outcome.
type Reencryption struct {
	KeyVersion  string     `json:"key_version"`
	Reencrypted []string   `json:"reencrypted"`
	Current     []string   `json:"already_current"`
	Failed      []Unsealed `json:"failed"`
}

// Unsealed is a remote that Reencrypt could not update.
type Unsealed struct {
	Name   string `json:"name"`
	Reason string `json:"reason"`
}

// Reencrypt encrypts every password with the current secret. It is idempotent. It may fail with
// ErrPrecondition, *QuotaError or metastore.ErrNoLeader.
func (m *Remotes) Reencrypt(guards ...metastore.Guard) (Reencryption, error) {
	done := Reencryption{
		KeyVersion: m.Key().Version,
		// Empty rather than nil, so that the JSON has arrays.
		Reencrypted: []string{}, Current: []string{}, Failed: []Unsealed{},
	}
	if err := m.spend(remoteWrites); err != nil {
		return done, err
	}
	keyErr := m.CheckCanEncrypt()
	confirmErr := m.store.Confirm()
	if err := cmp.Or(keyErr, confirmErr); err != nil {
		return done, err
	}

	// A guard's refusal ends the whole request, whereas other errors concern one remote.
	var veto error
	store := metastore.Guarded(m.store, func(s *metastore.State) error {
		veto = s.Check(guards...)
		return veto
	})
	for _, r := range m.List() {
		if r.Password.KeyVersion == done.KeyVersion {
			done.Current = append(done.Current, r.Name)
			continue
		}
		err := store.Propose(m.planReencryption(r.Name))
		switch {
		case veto != nil:
			return done, veto
		case err != nil:
			done.Failed = append(done.Failed, Unsealed{r.Name, err.Error()})
		default:
			done.Reencrypted = append(done.Reencrypted, r.Name)
			m.opts.Event(Sealed{Again: true})
		}
	}
	return done, nil
}

func (m *Remotes) planReencryption(name string) metastore.Plan {
	return func(s *metastore.State) (metastore.Change, error) {
		if s.Remote(name) == nil {
			return metastore.Change{}, metastore.ErrRemoteNotFound
		}
		r := *s.Remote(name)
		password, f := m.decrypt(&r)
		if f != nil {
			return metastore.Change{}, f
		}
		m.encrypt(&r, password)
		return metastore.PutRemote(r), nil
	}
}
