package metastore

import (
	"encoding/json"
	"errors"
	"fmt"

	"narad/internal/base"
)

// Topic has the settings of a topic.
type Topic struct {
	Name string `json:"name"`
	// incarnation: 16 lower-case hexadecimal digits, drawn by the creator of the topic
	ID            base.Incarnation `json:"id"`
	Partitions    int32            `json:"partitions"`
	RetentionMs   int64            `json:"retention_ms"` // 0: for ever
	VisibilityMs  int64            `json:"visibility_timeout_ms"`
	MaxInFlight   int32            `json:"max_in_flight_per_partition"`
	MaxAckedAhead int32            `json:"max_acked_ahead_per_partition"`
	CreatedAt     int64            `json:"created_at"` // Unix seconds
	// user who created the topic; empty if there is none, or if the user was deleted
	Owner string `json:"owner,omitempty"`
}

// Store stores topics with their schemas, and users. Each read sees one consistent state and never
// waits for a change. Changes wait for each other. After a change returned nil, it is durable, and
// every later read of this store shows it. Callers own the results of reads, except for schema
// documents, to which they must not write.
//
// A change that returns an error was not made, with two exceptions. If the error wraps [ErrFailed]
// or [ErrUncertain], the change may have been made, or may still be made. Any change may return
// ErrFailed, ErrClosed, ErrNoLeader and ErrUncertain.
type Store interface {
	// Get returns the topic with this name.
	Get(name string) (Topic, bool)
	// List returns up to limit topics whose names come after the given one, in byte order. A limit
	// of 0 or less means all.
	List(after string, limit int) []Topic
	// Version grows with every change. Later reads show this version or a newer one.
	Version() uint64
	// Create adds a topic without a schema. Errors: ErrExists, *CaseClashError, ErrInvalid,
	// ErrUserNotFound (the owner).
	Create(t Topic) error
	// CreateWithSchema adds a topic with the first version of its schema, in one step. nil means no
	// schema. Errors: as for Create, and ErrSchemaBudget.
	CreateWithSchema(t Topic, document json.RawMessage) error
	// Update lets fn change the settings of incarnation id, and returns the new settings. fn must
	// not block or call the store. It may be called several times, each time with the newest
	// settings. If fn changes nothing, nothing is written. Errors: the one of fn, ErrNotFound,
	// ErrInvalid.
	Update(name string, id base.Incarnation, fn func(*Topic) error) (Topic, error)
	// Replace gives the name of incarnation id to incarnation t.ID, in one step. Only the ID may
	// differ, and the schemas stay. Errors: ErrNotFound, ErrInvalid.
	Replace(id base.Incarnation, t Topic) error
	// Delete removes incarnation id of a topic and its schemas. Errors: ErrNotFound.
	Delete(name string, id base.Incarnation) error

	// Schemas returns the versions of a topic's schema, oldest first: 1, 2, and so on.
	Schemas(name string) []Schema
	// AppendSchema adds a version to incarnation id of a topic and returns its number. base is the
	// version against which the document was checked, or 0 for none. Errors: ErrSchemaConflict if
	// base is not the newest version any more, ErrSchemaBudget, ErrNotFound, ErrInvalid.
	AppendSchema(name string, id base.Incarnation, base int, document json.RawMessage) (version int, err error)

	// User returns the user with this name.
	User(name string) (User, bool)
	// Users returns all users in byte order of their names.
	Users() []User
	// CreateUser adds a user. Errors: ErrUserExists, ErrInvalid.
	CreateUser(u User) error
	// SetPassword changes only the password hash of a user. Errors: ErrUserNotFound, ErrInvalid.
	SetPassword(name string, hash []byte, atMs int64) error
	// SetGrants changes only the grants of a user. Errors: ErrUserNotFound, ErrInvalid.
	SetGrants(name string, grants []Grant, atMs int64) error
	// DeleteUser removes a user. In the same step its topics lose their owner, so that a later user
	// of the same name does not inherit them. Errors: ErrUserNotFound, ErrInvalid (the root user).
	DeleteUser(name string) error

	// State returns the state that reads use now.
	State() *State
	// Watch has fn called after each new state, until cancel is called. fn must not block.
	Watch(fn func()) (cancel func())
	// Propose makes the change that plan returns for the newest state. Errors: the one of plan,
	// and the refusal of the change.
	Propose(plan Plan) error
	// Confirm returns nil when reads show every change that any node had answered before the call.
	// A replicated store asks a leader that confirms its majority.
	Confirm() error

	// Close closes the store. All answered changes are durable already. Reads still work.
	Close() error
}

var (
	// ErrExists means that a topic with exactly this name exists.
	ErrExists = errors.New("topic exists")
	// ErrNotFound means that no topic has this name, or that the name belongs to another
	// incarnation.
	ErrNotFound = errors.New("topic not found")
	// ErrOtherIncarnation is an ErrNotFound: the name belongs to another incarnation now.
	ErrOtherIncarnation = fmt.Errorf("%w: its name belongs to another incarnation", ErrNotFound)
	// ErrTopicChanged means that a request was checked against an earlier incarnation of its topic.
	// Clients match the text.
	ErrTopicChanged = errors.New("topic changed since it was read")
	// ErrInvalid means that the settings, or the change, are not allowed for any topic or user.
	ErrInvalid = errors.New("invalid")
	// ErrUserExists means that a user with this name exists.
	ErrUserExists = errors.New("user exists")
	// ErrUserNotFound means that no user has this name.
	ErrUserNotFound = errors.New("user not found")
	// ErrSchemaConflict means that the schema of the topic has changed since it was read.
	ErrSchemaConflict = fmt.Errorf("%w: it has a newer schema", ErrTopicChanged)
	// ErrSchemaBudget means that there is no room for another version of a schema.
	ErrSchemaBudget = errors.New("schema budget exceeded")
	// ErrNoLeader means that no leader is known, so no change can be made now. Nothing was changed.
	ErrNoLeader = errors.New("metastore has no leader")
	// ErrUncertain means that the leader was lost during a change. The change may or may not be
	// applied.
	ErrUncertain = errors.New("metastore leader lost during a change, which may still be applied")
	// ErrFailed means that a write failed, now or earlier. The store refuses changes until it is
	// opened again.
	ErrFailed = errors.New("metastore failed")
	// ErrClosed means that the store is closed.
	ErrClosed = errors.New("metastore is closed")
)

// CaseClashError reports a name that differs from the name of an existing topic only in case. On
// some file systems both would use the same directory.
type CaseClashError struct {
	Name     string
	Existing string
}

// Error contains "differs only in letter case", which clients match.
func (e *CaseClashError) Error() string {
	return fmt.Sprintf("topic %q differs only in letter case from the existing topic %q",
		e.Name, e.Existing)
}

// CorruptError reports damage that no crash can cause.
type CorruptError struct {
	File   string
	Offset int64 // position of the damage in bytes; 0 is not shown
	Why    string
}

func (e *CorruptError) Error() string {
	if e.Offset == 0 {
		return fmt.Sprintf("metastore: %s is damaged: %s", e.File, e.Why)
	}
	return fmt.Sprintf("metastore: %s is damaged at byte %d: %s", e.File, e.Offset, e.Why)
}
