package metastore

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"narad/internal/phrase"
)

const (
	opPutRemote    = "put-remote"
	opDeleteRemote = "delete-remote" // only the remote's name is set
)

// MaxRemotes limits the number of remotes.
const MaxRemotes = 64

// Remote is another cluster that remote children send records to. It is immutable once in a state.
type Remote struct {
	Name     string `json:"name"`
	ID       string `json:"id"` // random; differs if the name is reused
	URL      string `json:"url"`
	Username string `json:"username"`
	CAPEM    string `json:"ca_pem,omitempty"` // empty: use the system roots
	Password Sealed `json:"password"`
	// CredentialVersion increases with each new password, and Revision with each change.
	CredentialVersion uint64       `json:"credential_version"`
	Revision          uint64       `json:"revision"`
	Limits            RemoteLimits `json:"limits"`
	CreatedAt         int64        `json:"created_at"` // Unix seconds, like the times below
	CreatedBy         string       `json:"created_by"`
}

// Sealed is an encrypted password. The store does not interpret it.
type Sealed struct {
	Box         []byte `json:"box"`
	KeyVersion  string `json:"key_version"` // identifies the key that decrypts Box
	SealedAt    int64  `json:"sealed_at"`
	Fingerprint string `json:"fingerprint"`
	SetAt       int64  `json:"set_at"`
	SetBy       string `json:"set_by"`
}

// RemoteLimits bounds one node's use of a remote.
type RemoteLimits struct {
	MaxInFlight       int64  `json:"max_in_flight"`
	RequestTimeoutMs  int64  `json:"request_timeout_ms"`
	IdleConnTimeoutMs int64  `json:"idle_conn_timeout_ms"`
	ConnMaxAgeMs      int64  `json:"conn_max_age_ms"`
	CheckIntervalMs   int64  `json:"check_interval_ms"`
	Compression       string `json:"compression"` // "none" or "zstd"
}

// DefaultRemoteLimits are the limits of a new remote.
var DefaultRemoteLimits = RemoteLimits{
	MaxInFlight:       16,
	RequestTimeoutMs:  30_000,
	IdleConnTimeoutMs: 30_000,
	ConnMaxAgeMs:      300_000,
	CheckIntervalMs:   60_000,
	Compression:       "none",
}

var (
	// ErrRemoteNotFound means that no remote has this name.
	ErrRemoteNotFound = errors.New("remote not found")
	// ErrRemoteConflict means that a remote already exists, is in use, or would exceed the limit.
	ErrRemoteConflict = errors.New("remote conflict")
)

// Remotes returns all remotes sorted by name. The caller must not modify the result.
func (s *State) Remotes() []*Remote { return s.remotes }

// Remote returns a remote, or nil. The caller must not modify the result.
func (s *State) Remote(name string) *Remote {
	if at, found := s.findRemote(name); found {
		return s.remotes[at]
	}
	return nil
}

func (s *State) findRemote(name string) (int, bool) {
	return slices.BinarySearchFunc(s.remotes, name, func(r *Remote, name string) int {
		return strings.Compare(r.Name, name)
	})
}

// PutRemote returns a change that adds a remote, or replaces the one with the same name and ID. The
// store sets the revision. Errors: ErrInvalid, ErrRemoteConflict.
func PutRemote(r Remote) Change { return Change{Op: opPutRemote, Remote: &r} }

// DeleteRemote returns a plan that removes a remote. With force, links that use it remain and wait
// for a new remote of that name. Errors: ErrRemoteNotFound, ErrRemoteConflict.
func DeleteRemote(name string, force bool) Plan {
	return func(s *State) (Change, error) {
		for _, t := range s.RemoteChildren() {
			if t.Remote.Name == name && !force && s.Remote(name) != nil {
				return Change{}, phrase.Errorf("%w: the child %v of %v uses %s",
					ErrRemoteConflict, phrase.Topic(t.Child), phrase.Topic(t.Parent), name)
			}
		}
		return Change{Op: opDeleteRemote, Remote: &Remote{Name: name}}, nil
	}
}

var errNoRemote = fmt.Errorf("%w: the remote is missing", ErrInvalid)

func (s *State) putRemote(c *Change) error {
	if err := c.Remote.check(); err != nil {
		return err
	}
	r := *c.Remote
	at, found := s.findRemote(r.Name)
	s.remotes = slices.Clone(s.remotes)
	switch {
	case found && s.remotes[at].ID != r.ID:
		return fmt.Errorf("%w: %s exists", ErrRemoteConflict, r.Name)
	case found:
		r.Revision = s.remotes[at].Revision + 1
		s.remotes[at] = &r
	case len(s.remotes) >= MaxRemotes:
		return fmt.Errorf("%w: there are %d remotes already", ErrRemoteConflict, MaxRemotes)
	default:
		r.Revision = 1
		s.remotes = slices.Insert(s.remotes, at, &r)
	}
	return nil
}

func (s *State) deleteRemote(c *Change) error {
	if c.Remote == nil {
		return errNoRemote
	}
	at, found := s.findRemote(c.Remote.Name)
	if !found {
		return ErrRemoteNotFound
	}
	s.remotes = slices.Delete(slices.Clone(s.remotes), at, at+1)
	return nil
}

var remoteName = regexp.MustCompile(`^[a-z][a-z0-9-]{0,62}$`)

func (r *Remote) check() error {
	switch {
	case r == nil:
		return errNoRemote
	case !remoteName.MatchString(r.Name):
		return fmt.Errorf("%w remote: a name must be a letter a-z followed by up to 62 of a-z 0-9 -", ErrInvalid)
	case r.ID == "" || r.URL == "" || len(r.Password.Box) == 0:
		return fmt.Errorf("%w remote: it needs an id, a url and a password", ErrInvalid)
	}
	if err := ValidateUserName(r.Username); err != nil {
		return err
	}
	return r.Limits.check()
}

func (l *RemoteLimits) check() error {
	for _, f := range []struct {
		name          string
		value, lo, hi int64
		unit          func(int64) phrase.Phrase
	}{
		{"max_in_flight", l.MaxInFlight, 1, 256, phrase.Count},
		{"request_timeout_ms", l.RequestTimeoutMs, 5000, 120_000, phrase.Millis},
		{"idle_conn_timeout_ms", l.IdleConnTimeoutMs, 1000, 300_000, phrase.Millis},
		{"conn_max_age_ms", l.ConnMaxAgeMs, 10_000, 3_600_000, phrase.Millis},
		{"check_interval_ms", l.CheckIntervalMs, 10_000, 3_600_000, phrase.Millis},
	} {
		if f.value < f.lo || f.value > f.hi {
			return fmt.Errorf("%w remote: %w", ErrInvalid, phrase.Errorf("%v is %v, must be %v to %v",
				phrase.Field(f.name), f.unit(f.value), f.unit(f.lo), f.unit(f.hi)))
		}
	}
	if l.Compression != "none" && l.Compression != "zstd" {
		return fmt.Errorf("%w remote: %w", ErrInvalid, phrase.Errorf("{compression} must be none or zstd"))
	}
	return nil
}

// checkRemotes validates the remotes of a loaded state.
func (s *State) checkRemotes() error {
	for i, r := range s.remotes {
		if err := r.check(); err != nil {
			return err
		}
		if i > 0 && s.remotes[i-1].Name >= r.Name {
			return fmt.Errorf("remote %d is out of order", i)
		}
	}
	return nil
}
