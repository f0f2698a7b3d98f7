package topicdir

import (
	"encoding/hex"
	"fmt"
	"sync"

	"narad/engine/event"
	"narad/env"
	"narad/env/vfs"
	"narad/internal/base"
	"narad/internal/metastore"
)

// maxSmallFile limits the reads of incarnation and bounds files, which are far smaller unless they
// are corrupt.
const maxSmallFile = 1 << 20

// Options connect a tree to its engine. All fields are required.
type Options struct {
	Env   *env.Env
	Root  vfs.Dir // the data directory
	Store metastore.Store
	// Changing serializes all changes to the tree. Callers must hold it, unless a method says
	// otherwise or the engine is still starting.
	Changing *env.Mutex
	// Taken reports whether a topic of that name exists.
	Taken func(name string) bool
	// Undecided reports whether a change with an unknown outcome may give a topic the name.
	Undecided func(name string) bool
	// HasWAL reports whether an engine has run in the data directory before.
	HasWAL func() (bool, error)
	Emit   func(event.Event)
}

// Tree manages an engine's topics/ directory.
type Tree struct {
	opts    Options
	root    vfs.Dir
	cleaner cleaner

	// Options.Changing guards the fields from here to mu.

	volume string // empty in single-node mode
	lists  map[base.Incarnation]*list
	// inDoubt holds the entries of lists whose write failed. Their directories are durable and
	// must not be recreated or reinstalled: a restart in between may find them listed but missing.
	inDoubt map[base.Incarnation]map[int32]Holding

	mu               sync.Mutex       // guards the fields below
	quarantinedNames map[string]bool  // in topics/
	extra            []QuarantinedDir // partitions that the metastore does not know
	// unidentified maps a name in topics/ to the predicate that decides whether to quarantine the
	// directory (quarantine.go).
	unidentified map[string]Addressed
}

// New returns a tree. It removes nothing in the background before [Tree.Start].
func New(o Options) *Tree {
	return &Tree{
		opts:             o,
		root:             o.Root,
		cleaner:          cleaner{loop: o.Env.NewLoop()},
		quarantinedNames: map[string]bool{},
		unidentified:     map[string]Addressed{},
	}
}

// NewIncarnation generates a random incarnation ID.
func NewIncarnation(e *env.Env) base.Incarnation {
	seed := e.Seed("incarnation")
	return base.Incarnation(hex.EncodeToString(seed[:8]))
}

// in runs do on the directory at path, relative to the data directory.
func (t *Tree) in(path string, do func(vfs.Dir) error) error {
	dir, err := t.root.OpenDir(path)
	if err != nil {
		return err
	}
	defer dir.Close()
	return do(dir)
}

// In runs do on the directory of a topic.
func (t *Tree) In(topic string, do func(vfs.Dir) error) error { return t.in(Path(topic), do) }

// Sync makes the entries of topics/ durable.
func (t *Tree) Sync() error { return t.in(Name, vfs.Dir.Sync) }

// CorruptError reports a corrupt, missing or misplaced file in the data directory. The engine
// leaves such files untouched.
type CorruptError struct {
	File   string // relative to the data directory
	Offset int64  // of the corruption, in bytes
	Cause  error
}

func (e *CorruptError) Error() string {
	return fmt.Sprintf("%s is damaged at byte %d: %v", e.File, e.Offset, e.Cause)
}

// Unwrap returns the cause.
func (e *CorruptError) Unwrap() error { return e.Cause }
