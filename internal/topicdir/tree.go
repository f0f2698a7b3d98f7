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

// Name is the directory of all topics, in the data directory.
const Name = "topics"

// Options connect a tree with its engine. All fields are needed.
type Options struct {
	Env   *env.Env
	Root  vfs.Dir // the data directory
	Store metastore.Store
	// Changing serialises all changes of the tree. Callers hold it, unless a method documents an
	// exception or the engine is still starting.
	Changing *env.Mutex
	// Taken reports whether a topic has a name.
	Taken func(name string) bool
	// Undecided reports whether a change with an unknown outcome may give a topic the name.
	Undecided func(name string) bool
	Emit      func(event.Event)
}

// Tree is the directory topics/ of one engine.
type Tree struct {
	opts    Options
	root    vfs.Dir
	cleaner cleaner
	// incarnations that are known to have ended, and whose directories are not set aside yet
	gone map[base.Incarnation]bool

	volume string // empty on a lone node
	lists  map[base.Incarnation]*list

	mu sync.Mutex // guards the fields below
	// incarnations that the metastore does not know, and whose directories are kept
	kept      map[base.Incarnation]bool
	keptNames map[string]bool // in topics/
	extra     []KeptDirectory // partitions that the metastore does not know
	// by name in topics/, with the question that decides whether the directory is kept
	unidentified map[string]Addressed
}

// New returns a tree. It removes nothing in the background before [Tree.Start].
func New(o Options) *Tree {
	t := &Tree{opts: o, root: o.Root, gone: map[base.Incarnation]bool{}, kept: map[base.Incarnation]bool{}}
	t.cleaner.loop, t.keptNames = o.Env.NewLoop(), map[string]bool{}
	t.unidentified = map[string]Addressed{}
	return t
}

// Path returns the directory of a topic, below the data directory.
func Path(name string) string { return Name + "/" + name }

// PartitionPath returns the directory of a partition, below the data directory.
func PartitionPath(k base.Key) string { return Path(k.Topic) + "/" + partitionName(k.Partition) }

func partitionName(index int32) string { return fmt.Sprintf("p%05d", index) }

// NewIncarnation draws the ID of an incarnation.
func NewIncarnation(e *env.Env) base.Incarnation {
	seed := e.Seed("incarnation")
	return base.Incarnation(hex.EncodeToString(seed[:8]))
}

// in runs do on the directory at a path below the data directory.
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

// Sync makes the names in topics/ durable.
func (t *Tree) Sync() error { return t.in(Name, vfs.Dir.Sync) }

// CorruptError reports a file of the data directory whose content the engine did not write. Nothing
// was changed.
type CorruptError struct {
	File   string // path below the data directory
	Offset int64  // of the damage, in bytes
	Cause  error
}

func (e *CorruptError) Error() string {
	return fmt.Sprintf("%s is damaged at byte %d: %v", e.File, e.Offset, e.Cause)
}

// Unwrap returns the cause.
func (e *CorruptError) Unwrap() error { return e.Cause }
