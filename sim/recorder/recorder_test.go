package recorder

import (
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/env/vfs"
	"narad/env/vfs/vfstest"
	"narad/internal/testutil/testsize"
	"narad/sim/disk"
)

func open(t *testing.T, files vfs.FS) vfs.Dir {
	t.Helper()
	d, err := files.OpenRoot(t.TempDir(), false)
	require.NoError(t, err)
	t.Cleanup(func() { d.Close() })
	return d
}

// A file system behaves the same with and without the recorder.
func TestConformance(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	vfstest.Run(t, func(t *testing.T) vfs.Dir { return open(t, New(vfs.OS{}, disk.New(disk.Adversarial), nil)) })
}

// slowSync is a file system whose syncs call a function before returning.
type slowSync struct {
	vfs.FS
	during *func()
}

func (s slowSync) OpenRoot(name string, create bool) (vfs.Dir, error) {
	d, err := s.FS.OpenRoot(name, create)
	return slowDir{d, s}, err
}

type slowDir struct {
	vfs.Dir
	fs slowSync
}

func (d slowDir) Create(name string) (vfs.File, error) {
	f, err := d.Dir.Create(name)
	return slowFile{f, d.fs}, err
}

type slowFile struct {
	vfs.File
	fs slowSync
}

func (f slowFile) Sync() error {
	if during := *f.fs.during; during != nil {
		during()
	}
	return f.File.Sync()
}

// A write waits for a concurrent sync of its file. The sync therefore does not cover it.
func TestWriteWaitsForSync(t *testing.T) {
	var during func()
	files := New(slowSync{vfs.OS{}, &during}, disk.New(disk.Adversarial), func(string) string { return "here" })
	d := open(t, files)
	f, err := d.Create("a")
	require.NoError(t, err)
	defer f.Close()
	write := func(text string) {
		_, err := f.WriteAt([]byte(text), 0)
		require.NoError(t, err)
	}
	write("x")
	var beside sync.WaitGroup
	during = func() {
		began := make(chan struct{})
		beside.Go(func() {
			close(began)
			write("y")
		})
		<-began
	}
	require.NoError(t, f.Sync())
	beside.Wait()
	require.NoError(t, d.Sync())
	content, ok := files.Cut().DurableFile("here/a")
	require.True(t, ok, "the directory has the name that it was given")
	require.Equal(t, "x", string(content))
}

// The record matches the real directory after any sequence of operations.
func TestRecordFollows(t *testing.T) {
	for seed := range uint64(10) {
		files := New(vfs.OS{}, disk.New(disk.Adversarial), nil)
		path := t.TempDir()
		d, err := files.OpenRoot(path, false)
		require.NoError(t, err)
		vfstest.Differential(t, d, open(t, vfs.OS{}), 300, seed)
		twin, err := disk.FS(files.Cut()).OpenRoot(path, false)
		require.NoError(t, err)
		sameTree(t, d, twin)
		twin.Close()
		d.Close()
	}
}

func sameTree(t *testing.T, a, b vfs.Dir) {
	t.Helper()
	as, err := a.List()
	require.NoError(t, err)
	bs, err := b.List()
	require.NoError(t, err)
	require.Len(t, bs, len(as))
	for i, in := range as {
		require.Equal(t, in.Name, bs[i].Name)
		require.Equal(t, in.Dir, bs[i].Dir)
		require.Equal(t, in.Size, bs[i].Size)
		if in.Dir {
			x, err := a.OpenDir(in.Name)
			require.NoError(t, err)
			y, err := b.OpenDir(in.Name)
			require.NoError(t, err)
			sameTree(t, x, y)
			x.Close()
			y.Close()
			continue
		}
		x, err := vfs.ReadFile(a, in.Name, 1<<30)
		require.NoError(t, err)
		y, err := vfs.ReadFile(b, in.Name, 1<<30)
		require.NoError(t, err)
		require.Equal(t, x, y, in.Name)
	}
}
