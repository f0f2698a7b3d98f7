package vfs

import (
	"io/fs"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// wornDir is a real directory in which the second page of "file" fails as it does on Linux: with
// EIO through the page cache, and with the device's status otherwise.
type wornDir struct {
	Dir
	status syscall.Errno
	// cachedWitness makes the other files ignore O_DIRECT, and fail once they are not cached.
	cachedWitness bool
}

type wornFile struct {
	File
	dir     wornDir
	name    string
	evicted bool
}

func (d wornDir) Open(name string) (File, error) {
	f, err := d.Dir.Open(name)
	return &wornFile{File: f, dir: d, name: name}, err
}

func (f *wornFile) read(p []byte, off int64, status syscall.Errno) (int, error) {
	bad := f.name == "file" && off < 2*PageSize && off+int64(len(p)) > PageSize
	if bad || f.dir.cachedWitness && f.evicted {
		return 0, &fs.PathError{Op: "read", Path: f.name, Err: status}
	}
	return f.File.ReadAt(p, off)
}

func (f *wornFile) ReadAt(p []byte, off int64) (int, error) { return f.read(p, off, syscall.EIO) }
func (f *wornFile) dropCache()                              { f.evicted = true }

func (f *wornFile) ReadDirect(p []byte, off int64) (int, error) {
	return f.read(p, off, f.dir.status)
}

// losesPage reports whether a watch gives up the bad page of d within a minute.
func losesPage(t *testing.T, d wornDir) (lost bool) {
	var err error
	d.Dir, err = OS{}.OpenRoot(t.TempDir(), false)
	require.NoError(t, err)
	defer d.Close()
	require.NoError(t, ReplaceFile(d.Dir, "file", make([]byte, 3*PageSize)))
	require.NoError(t, ReplaceFile(d.Dir, "other", []byte("other")))

	var now time.Duration
	watch := &SectorWatch{Now: func() time.Duration { return now }}
	root := watch.Wrap(d)
	for ; now < time.Minute; now += time.Second {
		_, err = ReadFile(root, "file", 1<<20)
		watch.Check()
	}
	require.Equal(t, []string{"file"}, watch.Failing())
	require.True(t, err == nil || IsIOError(err), err)
	return err == nil
}

// A direct read of a bad sector can report ENODATA instead of EIO.
func TestStatusOfABadSectorCostsItsPage(t *testing.T) {
	for _, status := range []syscall.Errno{
		syscall.EIO, syscall.ENODATA, syscall.EILSEQ, syscall.EREMOTEIO, syscall.ETIMEDOUT,
		syscall.ETIME, syscall.EBADMSG, syscall.EUCLEAN,
	} {
		require.True(t, losesPage(t, wornDir{status: status}), status.Error())
	}
}

func TestStatusOfAnOutageCostsNoPage(t *testing.T) {
	for _, status := range []syscall.Errno{
		syscall.ENOLINK, syscall.EBADE, syscall.ENODEV, syscall.ENOMEM, syscall.EBUSY, syscall.ESTALE,
	} {
		require.False(t, losesPage(t, wornDir{status: status}), status.Error())
	}
}

func TestCachedFileDoesNotVouchForTheDisk(t *testing.T) {
	require.False(t, losesPage(t, wornDir{status: syscall.EIO, cachedWitness: true}))
}
