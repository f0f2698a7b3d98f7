package metastore

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
)

// Grant actions.
const (
	ActionProduce = "produce"
	ActionConsume = "consume"
	ActionRead    = "read"
	ActionCreate  = "create"
	ActionPurge   = "purge"
	ActionAdmin   = "admin" // allows everything; takes no patterns
)

// User limits.
const (
	MaxUserNameLength = 64
	MaxPatternLength  = 255
	maxPasswordHash   = 1 << 10
)

// Grant allows an action on the topics whose names match a pattern. A pattern is a name, or a
// prefix followed by *.
type Grant struct {
	Action   string   `json:"action"`
	Patterns []string `json:"patterns,omitempty"`
}

// User is a user account. Its JSON and string forms omit the password hash and the access keys.
type User struct {
	Name         string  `json:"username"`
	PasswordHash []byte  `json:"-"` // opaque to the store
	Grants       []Grant `json:"grants,omitempty"`
	// Root never changes. A root user cannot be deleted, and its grants cannot change.
	Root        bool  `json:"root,omitempty"`
	CreatedAtMs int64 `json:"created_at_ms"` // Unix milliseconds
	UpdatedAtMs int64 `json:"updated_at_ms"`
	// AccessKeys is sorted by age. [Store.CreateUser] ignores it; see [CreateAccessKey].
	AccessKeys []AccessKey `json:"-"`
	// OldPasswordHash is that of a second valid password, or nil. [Store.CreateUser] ignores it;
	// see [RotatePassword].
	OldPasswordHash []byte `json:"-"`
}

// HasPassword reports whether hash is that of one of the user's valid passwords.
func (u User) HasPassword(hash []byte) bool {
	return len(hash) > 0 && (bytes.Equal(hash, u.PasswordHash) || bytes.Equal(hash, u.OldPasswordHash))
}

// String returns the name.
func (u User) String() string { return u.Name }

// GoString returns the name.
func (u User) GoString() string { return fmt.Sprintf("metastore.User(%q)", u.Name) }

// userRecord is the stored form of a user. It has the fields of [User], so that the two convert,
// but its JSON includes the password hash.
type userRecord struct {
	Name         string  `json:"name"`
	PasswordHash []byte  `json:"password_hash,omitempty"`
	Grants       []Grant `json:"grants,omitempty"`
	Root         bool    `json:"root,omitempty"`
	CreatedAtMs  int64   `json:"created_at_ms,omitempty"`
	UpdatedAtMs  int64   `json:"updated_at_ms,omitempty"`

	AccessKeys      []AccessKey `json:"access_keys,omitempty"`
	OldPasswordHash []byte      `json:"old_password_hash,omitempty"`
}

// clone returns a deep copy of u.
func (u User) clone() User {
	u.PasswordHash = bytes.Clone(u.PasswordHash)
	u.OldPasswordHash = bytes.Clone(u.OldPasswordHash)
	u.Grants = cloneGrants(u.Grants)
	u.AccessKeys = slices.Clone(u.AccessKeys)
	for i := range u.AccessKeys {
		u.AccessKeys[i].Box = bytes.Clone(u.AccessKeys[i].Box)
	}
	return u
}

func cloneGrants(grants []Grant) []Grant {
	grants = slices.Clone(grants)
	for i := range grants {
		grants[i].Patterns = slices.Clone(grants[i].Patterns)
	}
	return grants
}

// ValidateUserName returns an error that wraps ErrInvalid unless name has 1 to 64 characters of A-Z
// a-z 0-9 . _ - and is neither "." nor "..".
func ValidateUserName(name string) error {
	switch {
	case name == "" || name == "." || name == ".." || !allNameBytes(name):
		return fmt.Errorf("%w user: name %.300q must consist of the characters A-Z a-z 0-9 . _ -", ErrInvalid, name)
	case len(name) > MaxUserNameLength:
		return fmt.Errorf("%w user: name is %d characters long, the limit is %d", ErrInvalid, len(name), MaxUserNameLength)
	}
	return nil
}

// check returns an error that wraps ErrInvalid if the user is not valid.
func (u *userRecord) check() error {
	if err := ValidateUserName(u.Name); err != nil {
		return err
	}
	if err := checkHash(u.PasswordHash); err != nil {
		return err
	}
	if err := u.checkAccessKeys(); err != nil {
		return err
	}
	return ValidateGrants(u.Grants)
}

// ErrTwoPasswords means that a user still has an old password, which clients may be using.
var ErrTwoPasswords = errors.New("the user already has two passwords; drop the old one first")

// RotatePassword returns a change that gives a user a new password, and keeps the current one valid
// until [DropOldPassword] or [Store.SetPassword]. Errors: ErrUserNotFound, ErrInvalid,
// ErrTwoPasswords.
func RotatePassword(name string, hash []byte, atMs int64) Change {
	user := &userRecord{Name: name, PasswordHash: bytes.Clone(hash), UpdatedAtMs: atMs}
	return Change{Op: opRotatePassword, User: user}
}

// DropOldPassword returns a change that leaves a user only the newest password. Errors:
// ErrUserNotFound.
func DropOldPassword(name string, atMs int64) Change {
	user := &userRecord{Name: name, UpdatedAtMs: atMs}
	return Change{Op: opDropOldPassword, User: user}
}

func checkHash(hash []byte) error {
	if len(hash) == 0 || len(hash) > maxPasswordHash {
		return fmt.Errorf("%w user: password hash is %d bytes, must be 1 to %d", ErrInvalid, len(hash), maxPasswordHash)
	}
	return nil
}

// ValidateGrants returns an error wrapping ErrInvalid if any grant is malformed.
func ValidateGrants(grants []Grant) error {
	for _, g := range grants {
		switch g.Action {
		case ActionProduce, ActionConsume, ActionRead, ActionCreate, ActionPurge:
		case ActionAdmin:
			if len(g.Patterns) > 0 {
				return fmt.Errorf("%w grant: admin takes no patterns", ErrInvalid)
			}
		default:
			return fmt.Errorf("%w grant: action %.300q is not produce, consume, read, create, purge or admin",
				ErrInvalid, g.Action)
		}
		for _, p := range g.Patterns {
			if err := checkPattern(p); err != nil {
				return err
			}
		}
	}
	return nil
}

func setGrants(name string, grants []Grant, atMs int64) Change {
	user := &userRecord{Name: name, Grants: cloneGrants(grants), UpdatedAtMs: atMs}
	return Change{Op: opSetGrants, User: user}
}

// AddGrants gives a user whatever it lacks of some grants, in one change, and returns the user as
// that has left it. Its errors are those of [Store.SetGrants].
func AddGrants(store Store, name string, more []Grant, atMs int64) (after User, _ error) {
	err := store.Propose(func(s *State) (Change, error) {
		u, found := s.User(name)
		if !found {
			return Change{}, ErrUserNotFound
		}
		u.Grants, u.UpdatedAtMs = withGrants(u.Grants, more), atMs
		after = u
		return setGrants(name, u.Grants, atMs), nil
	})
	return after, annotate("add grants to user", name, err)
}

// withGrants adds to grants whatever of more they lack. It modifies grants.
func withGrants(grants, more []Grant) []Grant {
	type permission struct{ action, pattern string }
	has := map[permission]bool{}
	for _, g := range grants {
		for _, pattern := range g.Patterns {
			has[permission{g.Action, pattern}] = true
		}
	}
	for _, g := range more {
		i := slices.IndexFunc(grants, func(old Grant) bool { return old.Action == g.Action })
		if i < 0 {
			i, grants = len(grants), append(grants, Grant{Action: g.Action})
		}
		for _, pattern := range g.Patterns {
			if p := (permission{g.Action, pattern}); !has[p] {
				has[p], grants[i].Patterns = true, append(grants[i].Patterns, pattern)
			}
		}
	}
	return grants
}

func checkPattern(p string) error {
	if p == "" || len(p) > MaxPatternLength || !allNameBytes(strings.TrimSuffix(p, "*")) {
		return fmt.Errorf("%w grant: pattern %.300q must be 1 to %d characters from A-Z a-z 0-9 . _ -, "+
			"optionally ending in *", ErrInvalid, p, MaxPatternLength)
	}
	return nil
}
