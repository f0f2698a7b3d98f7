package metastore

import (
	"bytes"
	"encoding/json"
	"fmt"
	"strings"
)

// Change operations.
const (
	opCreate  = "create"  // may include the first schema version
	opUpdate  = "update"  // may include the next schema version
	opDelete  = "delete"  // only the topic's name and ID are set
	opReplace = "replace" // gives the name to another incarnation with the same settings
	opSchema  = "append-schema"

	opCreateUser  = "create-user"
	opSetPassword = "set-password" // only the user's name, hash and time are set
	opSetGrants   = "set-grants"   // only the user's name, grants and time are set
	opDeleteUser  = "delete-user"  // only the user's name is set

	opRotatePassword  = "rotate-password"   // as for opSetPassword
	opDropOldPassword = "drop-old-password" // only the user's name and time are set
)

// maxChangeBytes limits the encoded size of a change. It fits the largest schema.
const maxChangeBytes = 1 << 20

// Change is an immutable transition from one [State] to the next. It carries everything that the
// state does not determine, such as timestamps and random IDs, so that it applies identically on
// every node.
type Change struct {
	Op         string          `json:"op"`
	Topic      *Topic          `json:"topic,omitempty"`
	Schema     json.RawMessage `json:"schema,omitempty"`
	Base       int             `json:"base,omitempty"` // latest schema version before an append
	User       *userRecord     `json:"user,omitempty"`
	Move       *moveStep       `json:"move,omitempty"`
	Group      *groupStep      `json:"group,omitempty"`
	Member     *Member         `json:"member,omitempty"`
	Remote     *Remote         `json:"remote,omitempty"`
	AccessKey  *AccessKey      `json:"access_key,omitempty"`
	Runs       []runsStep      `json:"runs,omitempty"`
	ParentLink *ParentLink     `json:"tie,omitempty"`
	UpTo       uint64          `json:"up_to,omitempty"` // a state sequence number
	// AvoidTargets keeps a child's new partitions off the targets of its parent's moves. It is part
	// of the change so that old entries replay the same on every node.
	AvoidTargets bool `json:"avoid_targets,omitempty"`
	// Tombstone makes a deletion or replacement leave a topic tombstone. It is part of the change
	// so that old entries replay the same on every node.
	Tombstone bool `json:"tombstone,omitempty"`

	// Level is the feature level that every member must have for the change, if any.
	Level int `json:"level,omitempty"`
}

// UnknownChangeError reports a change from a newer release. Skipping it would make this replica
// diverge.
type UnknownChangeError struct {
	Why string
}

func (e *UnknownChangeError) Error() string {
	return "this binary does not understand the change: " + e.Why
}

// IsNone reports whether the change is empty.
func (c Change) IsNone() bool { return c.Op == "" }

// Name returns the name of the topic, user or member that changes.
func (c Change) Name() string {
	switch {
	case c.Topic != nil:
		return c.Topic.Name
	case c.User != nil:
		return c.User.Name
	case c.AccessKey != nil:
		return c.AccessKey.User
	case c.ParentLink != nil:
		return c.ParentLink.Child
	case c.Move != nil:
		return c.Move.Topic
	case c.Member != nil:
		return c.Member.ID
	}
	return ""
}

// Encode returns the change's JSON encoding.
func (c Change) Encode() ([]byte, error) {
	b, err := encodeJSON(c)
	if err == nil && len(b) > maxChangeBytes {
		err = fmt.Errorf("%w: change is %d bytes, the limit is %d", ErrInvalid, len(b), maxChangeBytes)
	}
	return b, err
}

// DecodeChange decodes a change. It returns an *UnknownChangeError for one from a newer release.
func DecodeChange(b []byte) (Change, error) {
	var c Change
	if strict := decodeStrict(b, &c); strict != nil {
		// If a lenient decoder accepts it, it has a new field. Otherwise it is corrupt.
		c = Change{}
		if err := json.Unmarshal(b, &c); err != nil {
			return Change{}, err
		}
		return Change{}, &UnknownChangeError{strict.Error()}
	}
	if !c.known() {
		return Change{}, &UnknownChangeError{fmt.Sprintf("operation %.40q", c.Op)}
	}
	if !c.complete() {
		return Change{}, fmt.Errorf("%s is missing its topic or user", c.Op)
	}
	return c, nil
}

func (c Change) known() bool { return c.aboutTopic() || c.aboutUser() || c.isWide() }

func (c Change) aboutTopic() bool {
	switch c.Op {
	case opCreate, opUpdate, opDelete, opReplace, opSchema:
		return true
	}
	return false
}

func (c Change) aboutUser() bool {
	switch c.Op {
	case opCreateUser, opSetPassword, opRotatePassword, opDropOldPassword, opSetGrants, opDeleteUser:
		return true
	}
	return false
}

// complete reports whether the change has the subject that its operation needs, and no other.
func (c Change) complete() bool {
	if c.isWide() {
		return true // it validates its own fields
	}
	return (c.Topic != nil) == c.aboutTopic() && (c.User != nil) == c.aboutUser()
}

// encodeJSON encodes v without HTML escaping, so that schema documents are preserved exactly.
func encodeJSON(v any) ([]byte, error) {
	var b bytes.Buffer
	e := json.NewEncoder(&b)
	e.SetEscapeHTML(false)
	if err := e.Encode(v); err != nil {
		return nil, err
	}
	return bytes.TrimSuffix(b.Bytes(), []byte("\n")), nil
}

// check returns an error if the change cannot be applied. It runs both before the change is
// proposed and when it is applied, with the same result.
func (c *Change) check(in *State) error {
	switch {
	case !c.known():
		return &UnknownChangeError{fmt.Sprintf("operation %.40q", c.Op)}
	case !c.complete():
		return fmt.Errorf("%w: %s is missing its topic or user", ErrInvalid, c.Op)
	case c.Op == opCreate:
		return c.checkCreate(in)
	case c.aboutTopic():
		return c.checkTopic(in)
	}
	return c.checkUser(in)
}

func (c *Change) checkCreate(in *State) error {
	if err := c.Topic.check(); err != nil {
		return err
	}
	if existing, clash := in.Clash(c.Topic.Name); clash {
		if existing == c.Topic.Name {
			return ErrExists
		}
		return &CaseClashError{Name: c.Topic.Name, Existing: existing}
	}
	if owner := c.Topic.Owner; owner != "" && in.user(owner) == nil {
		return fmt.Errorf("owner %s: %w", owner, ErrUserNotFound)
	}
	if c.Schema == nil {
		return nil
	}
	return c.checkRoom(in, nil)
}

// checkRoom returns an error if the new schema is invalid or exceeds a budget.
func (c *Change) checkRoom(in *State, before []Schema) error {
	if err := checkDocument(c.Schema); err != nil {
		return err
	}
	size := int64(len(c.Schema))
	switch {
	case len(before) >= MaxSchemaVersions:
		return fmt.Errorf("%w: the topic has %d versions", ErrSchemaBudget, len(before))
	case schemaBytes(before)+size > MaxTopicSchemaBytes:
		return fmt.Errorf("%w: the topic's versions would take more than %d bytes", ErrSchemaBudget, MaxTopicSchemaBytes)
	case in.schemas+size > MaxTotalSchemaBytes:
		return fmt.Errorf("%w: all schemas would take more than %d bytes", ErrSchemaBudget, MaxTotalSchemaBytes)
	}
	return nil
}

// checkTopic validates a change to an existing topic.
func (c *Change) checkTopic(in *State) error {
	now := in.entry(c.Topic.Name)
	if now == nil {
		return ErrNotFound
	}
	if c.Op == opReplace { // c.Topic has the ID of the next incarnation
		return now.checkReplacement(c.Topic)
	}
	if now.ID != c.Topic.ID {
		return ErrOtherIncarnation
	}
	if c.Op == opUpdate {
		if err := now.checkChange(c.Topic); err != nil {
			return err
		}
	}
	if !c.appendsSchema() {
		return nil
	}
	if c.Base != len(now.Schemas) {
		return fmt.Errorf("%w: the latest version is %d, not %d", ErrSchemaConflict, len(now.Schemas), c.Base)
	}
	return c.checkRoom(in, now.Schemas)
}

// appendsSchema reports whether the change adds a version to the schema of an existing topic.
func (c *Change) appendsSchema() bool {
	return c.Op == opSchema || (c.Op == opUpdate && c.Schema != nil)
}

func (c *Change) checkUser(in *State) error {
	now := in.user(c.User.Name)
	if c.Op == opCreateUser {
		if now != nil {
			return ErrUserExists
		}
		return c.User.check()
	}
	if now == nil {
		return ErrUserNotFound
	}
	switch c.Op {
	case opSetPassword:
		return checkHash(c.User.PasswordHash)
	case opRotatePassword:
		if now.OldPasswordHash != nil {
			return ErrTwoPasswords
		}
		return checkHash(c.User.PasswordHash)
	case opDropOldPassword:
		return nil
	case opSetGrants:
		if now.Root {
			return fmt.Errorf("%w grant: the root user's grants cannot change", ErrInvalid)
		}
		return ValidateGrants(c.User.Grants)
	}

	// What remains is opDeleteUser.
	if now.Root {
		return fmt.Errorf("%w user: the root user cannot be deleted", ErrInvalid)
	}
	return nil
}

// topicAfter returns the topic after a valid change, or nil if it is deleted. before is nil for a
// new topic.
func (c *Change) topicAfter(before *entry) *entry {
	after := &entry{}
	if before != nil {
		*after = *before
	}
	switch c.Op {
	case opDelete:
		return nil
	case opSchema:
		after.appendSchema(c.Schema)
	case opReplace:
		after.Topic = *c.Topic
		after.Assignments = renewed(before.Assignments)
		after.Takeovers = nil // they refer to the old incarnation's offsets
	default: // opCreate or opUpdate
		after.Topic = *c.Topic
		if after.Schedule == "" {
			after.Runs = Runs{}
		}
		if c.Schema != nil {
			after.appendSchema(c.Schema)
		}
	}
	return after
}

// userAfter returns the user after a valid change, or nil if it is deleted.
func (c *Change) userAfter(before *userRecord) *userRecord {
	after := &userRecord{}
	if before != nil {
		*after = *before
	}
	switch c.Op {
	case opDeleteUser:
		return nil
	case opCreateUser:
		*after = *c.User
	case opSetPassword:
		after.OldPasswordHash = nil
		after.PasswordHash, after.UpdatedAtMs = c.User.PasswordHash, c.User.UpdatedAtMs
	case opRotatePassword:
		after.OldPasswordHash = after.PasswordHash
		after.PasswordHash, after.UpdatedAtMs = c.User.PasswordHash, c.User.UpdatedAtMs
	case opDropOldPassword:
		after.OldPasswordHash, after.UpdatedAtMs = nil, c.User.UpdatedAtMs
	case opSetGrants:
		after.Grants, after.UpdatedAtMs = c.User.Grants, c.User.UpdatedAtMs
	}
	return after
}

// foldName returns a case-insensitive key for name.
func foldName(name string) string { return strings.ToLower(name) }

// leavesTombstone reports whether the change ends an incarnation, and records that.
func (c *Change) leavesTombstone() bool {
	return c.Tombstone && (c.Op == opDelete || c.Op == opReplace)
}

// wideChange applies a kind of change that affects more than one topic or user. It validates the
// change and applies it to a shallow copy of the state, cloning each slice and entry before
// modifying it.
type wideChange func(next *State, c *Change) error

func (c *Change) isWide() bool { return c.wide() != nil }

// wide returns the change's wideChange, or nil if the change is not wide.
func (c *Change) wide() wideChange {
	switch c.Op {
	case opCreateChild:
		return (*State).createChild
	case opAttach:
		return (*State).attach
	case opDetach:
		return (*State).detach
	case opPutRemote:
		return (*State).putRemote
	case opDeleteRemote:
		return (*State).deleteRemote
	case opAttachRemote:
		return (*State).attachRemote
	case opSetRemoteChild:
		return (*State).setRemoteChild
	case opPause:
		return (*State).pause
	case opSetTarget, opCancelMove, opFlip, opPromote:
		return (*State).stepMove
	case opCreateKey, opReencryptKey, opDeleteKey:
		return (*State).changeAccessKey
	case opReportSeats:
		return (*State).reportSeats
	case opReplaceSeat, opConverged, opPrefer, opStrand, opRefound:
		return (*State).stepGroup
	case opPutMember:
		return (*State).putMember
	case opSetRuns:
		return (*State).setRuns
	case opEndsKnown:
		return (*State).dropEnds
	}
	return nil
}
