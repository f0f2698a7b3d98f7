package topicdir

import (
	"path"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/engine/event"
	"narad/env"
	"narad/env/vfs"
	"narad/internal/base"
	"narad/internal/metastore"
	"narad/sim/disk"
)

const oldID, newID base.Incarnation = "0000000000000001", "0000000000000002"

// fixture is a tree without an engine. Its cleaner runs only when a test calls clean.
type fixture struct {
	*Tree
	t         *testing.T
	medium    *disk.Disk
	hook      disk.Hook               // sees the tree's calls, if set
	disk      vfs.Dir                 // the data directory, without faults
	faults    map[string]func() error // by operation and path, such as "remove topics/t"
	undecided string
	hasWAL    bool
	events    []event.Event
}

// newFixture returns a single node's tree with the given paths, as for add.
func newFixture(t *testing.T, paths ...string) *fixture {
	f := &fixture{t: t, medium: disk.New(disk.Adversarial), faults: map[string]func() error{}}
	files := disk.FS(f.medium)
	root, err := files.OpenRoot("data", true)
	require.NoError(t, err)
	hooked, err := disk.FS(f.medium, func(op disk.Op) error {
		if f.hook == nil {
			return nil
		}
		return f.hook(op)
	}).OpenRoot("data", false)
	require.NoError(t, err)
	meta, err := files.OpenRoot("meta", true)
	require.NoError(t, err)
	e := env.OS()
	store, err := metastore.OpenLocal(e, meta)
	require.NoError(t, err)
	t.Cleanup(func() { store.Close() })

	f.disk = root
	f.Tree = New(Options{
		Env:       e,
		Root:      faultyDir{hooked, "", f},
		Store:     store,
		Changing:  e.NewMutex(),
		Taken:     func(name string) bool { _, found := store.Get(name); return found },
		Undecided: func(name string) bool { return name == f.undecided },
		HasWAL:    func() (bool, error) { return f.hasWAL, nil },
		Emit:      func(v event.Event) { f.events = append(f.events, v) },
	})
	require.NoError(t, root.Mkdir(Name))
	f.add(paths...)
	return f
}

// add creates directories ("t/p00000/") and files ("t/file", "t/file=contents") below topics/.
func (f *fixture) add(paths ...string) {
	for _, p := range paths {
		name, contents, _ := strings.Cut(Path(p), "=")
		for i, c := range name {
			if c == '/' {
				_ = f.disk.Mkdir(name[:i]) // it may exist
			}
		}
		if !strings.HasSuffix(name, "/") {
			file, err := f.disk.Create(name)
			require.NoError(f.t, err)
			_, err = file.WriteAt([]byte(contents), 0)
			require.NoError(f.t, err)
		}
	}
}

// owned returns the argument to add that gives a directory to an incarnation.
func owned(name string, id base.Incarnation) string {
	return name + "/" + IncarnationFile + "=" + string(id)
}

// has reports whether a path exists below topics/.
func (f *fixture) has(name string) bool {
	_, err := f.disk.Stat(Path(name))
	return err == nil
}

// create adds a topic with one partition to the metastore only.
func (f *fixture) create(name string, id base.Incarnation) metastore.Topic {
	info := metastore.Topic{
		Name: name, ID: id, Partitions: 1, VisibilityMs: 1, MaxInFlight: 1, MaxAckedAhead: 1,
	}
	require.NoError(f.t, f.opts.Store.Create(info))
	return info
}

// bury gives an incarnation a topic tombstone.
func (f *fixture) bury(id base.Incarnation) {
	f.create("buried", id)
	require.NoError(f.t, f.opts.Store.Delete("buried", id))
}

func (f *fixture) fail(call string, err error) { f.faults[call] = func() error { return err } }

// mount makes topics/name a mount point.
func (f *fixture) mount(name string) {
	f.fail("rename "+Path(name), syscall.EBUSY)
	f.fail("remove "+Path(name), syscall.EBUSY)
}

// faultyDir applies a fixture's faults.
type faultyDir struct {
	vfs.Dir
	path string
	f    *fixture
}

func (d faultyDir) fault(op string, names ...string) error {
	for _, name := range names {
		if fault := d.f.faults[op+" "+path.Join(d.path, name)]; fault != nil {
			return fault()
		}
	}
	return nil
}

func (d faultyDir) OpenDir(name string) (vfs.Dir, error) {
	if err := d.fault("open", name); err != nil {
		return nil, err
	}
	sub, err := d.Dir.OpenDir(name)
	if err != nil {
		return nil, err
	}
	return faultyDir{sub, path.Join(d.path, name), d.f}, nil
}

func (d faultyDir) Open(name string) (vfs.File, error) {
	if err := d.fault("open", name); err != nil {
		return nil, err
	}
	return d.Dir.Open(name)
}

func (d faultyDir) Remove(name string) error {
	if err := d.fault("remove", name); err != nil {
		return err
	}
	return d.Dir.Remove(name)
}

func (d faultyDir) Rename(from, to string) error {
	if err := d.fault("rename", from, to); err != nil {
		return err
	}
	return d.Dir.Rename(from, to)
}

// List returns the entries together with a fault, like a listing that fails halfway.
func (d faultyDir) List() ([]vfs.Info, error) {
	entries, err := d.Dir.List()
	if err != nil {
		return nil, err
	}
	return entries, d.fault("list", ".")
}

func (d faultyDir) Sync() error {
	if err := d.fault("sync", "."); err != nil {
		return err
	}
	return d.Dir.Sync()
}
