package vfs

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

// watched counts the files open through it, and runs a hook between calls.
type watched struct {
	Dir
	open   int
	opened func() // runs after each Open and Stat
}

type watchedFile struct {
	File
	in *watched
}

func (f watchedFile) Close() error {
	f.in.open--
	return f.File.Close()
}

func (w *watched) Open(name string) (File, error) {
	f, err := w.Dir.Open(name)
	if err != nil {
		return nil, err
	}
	w.open++
	w.opened()
	return watchedFile{f, w}, nil
}

func (w *watched) Stat(name string) (Info, error) {
	defer w.opened()
	return w.Dir.Stat(name)
}

// walker is a watched directory that resolves paths in a single walk.
type walker struct{ *watched }

func (w walker) StatWithin(dir, base string) (d, f ID, err error) {
	in, err := w.Dir.Stat(dir)
	if err != nil {
		return ID{}, ID{}, err
	}
	info, err := w.Dir.Stat(dir + "/" + base)
	return in.ID, info.ID, err
}

func (w walker) OpenWithin(dir, base string) (File, ID, error) {
	in, err := w.Dir.Stat(dir)
	if err != nil {
		return nil, ID{}, err
	}
	f, err := w.Open(dir + "/" + base)
	return f, in.ID, err
}

// Every kind of directory returns the same results, and a rejected file is closed exactly once.
func TestSameWithinOnAllDirs(t *testing.T) {
	path, root, _ := pinned(t, "a/b")
	d, err := root.Stat("a/b")
	require.NoError(t, err)
	fill(t, filepath.Join(path, "a", "b"))
	f, err := root.Stat("a/b/f")
	require.NoError(t, err)
	fill(t, filepath.Join(path, "a", "c"))
	require.NoError(t, os.MkdirAll(filepath.Join(path, "a", "linked"), 0o700))
	require.NoError(t, os.Link(filepath.Join(path, "a", "b", "f"), filepath.Join(path, "a", "linked", "f")))
	a, err := root.OpenDir("a")
	require.NoError(t, err)
	defer a.Close()
	for kind, dir := range map[string]Dir{"root": root, "below": a, "read only": readOnlyDir{root}, "read only below": readOnlyDir{a}} {
		at := "a/"
		if kind == "below" || kind == "read only below" {
			at = ""
		}
		hidden := &watched{Dir: dir, opened: func() {}}
		for way, dir := range map[string]Dir{"plainly": dir, "step by step": hidden, "by one walk": walker{hidden}} {
			for _, c := range []struct {
				dir, base string
				d, f      ID
				want      error
			}{
				{"b", "f", d.ID, f.ID, nil},
				{"linked", "f", d.ID, f.ID, ErrElsewhere},
				{"c", "f", d.ID, f.ID, ErrElsewhere},
				{"b", "spare", d.ID, f.ID, ErrElsewhere},
				{"b", "f", f.ID, f.ID, ErrElsewhere},
				{"b", "f", ID{}, f.ID, ErrElsewhere},
				{"b", "f", d.ID, ID{}, ErrElsewhere},
				{"b", "none", d.ID, f.ID, fs.ErrNotExist},
				{"none", "f", d.ID, f.ID, fs.ErrNotExist},
				{"b", "..", d.ID, f.ID, fs.ErrInvalid},
				{"b", "", d.ID, f.ID, fs.ErrInvalid},
			} {
				require.ErrorIs(t, SameWithin(dir, at+c.dir, c.d, c.base, c.f), c.want, "%s %s: %v", kind, way, c)
				file, err := OpenSameWithin(dir, at+c.dir, c.d, c.base, c.f)
				require.ErrorIs(t, err, c.want, "%s %s: %v", kind, way, c)
				if c.want == nil {
					require.Equal(t, f.ID, file.ID())
					require.NoError(t, file.Close())
				} else {
					require.Nil(t, file)
				}
				require.Zero(t, hidden.open, "%s %s: %v", kind, way, c)
			}
			require.NoError(t, SameAt(dir, at+"b/f", f.ID))
			require.ErrorIs(t, SameAt(dir, at+"b/spare", f.ID), ErrElsewhere)
			require.ErrorIs(t, SameAt(dir, at+"b/none", f.ID), fs.ErrNotExist)
		}
	}
}

// The step-by-step path checks the directory after opening the file, so it detects a replacement in
// between.
func TestSameWithinDetectsReplacement(t *testing.T) {
	path, root, _ := pinned(t, "a/b")
	here := filepath.Join(path, "a", "b")
	fill(t, here)
	d, err := root.Stat("a/b")
	require.NoError(t, err)
	f, err := root.Stat("a/b/f")
	require.NoError(t, err)
	once := true
	w := &watched{Dir: root, opened: func() {
		if once {
			once = false
			require.NoError(t, os.Rename(here, filepath.Join(path, "away")))
			fill(t, here)
		}
	}}
	_, err = OpenSameWithin(w, "a/b", d.ID, "f", f.ID)
	require.ErrorIs(t, err, ErrElsewhere)
	require.Zero(t, w.open)

	require.NoError(t, errors.Join(os.RemoveAll(here), os.Rename(filepath.Join(path, "away"), here)))
	require.NoError(t, SameWithin(w, "a/b", d.ID, "f", f.ID))
	once = true
	require.ErrorIs(t, SameWithin(w, "a/b", d.ID, "f", f.ID), ErrElsewhere)
}

// pinned returns a root on the real file system and a pinned directory below it.
func pinned(t *testing.T, name string) (path string, root, d Dir) {
	path = t.TempDir()
	root, err := OS{}.OpenRoot(path, false)
	require.NoError(t, err)
	require.NoError(t, os.MkdirAll(filepath.Join(path, name), 0o700))
	d, err = root.OpenDir(name)
	require.NoError(t, err)
	t.Cleanup(func() { root.Close(); d.Close() })
	return path, root, d
}

// fill creates the files that the calls need.
func fill(t *testing.T, path string) {
	require.NoError(t, os.MkdirAll(filepath.Join(path, "sub"), 0o700))
	for _, name := range []string{"f", "spare"} {
		require.NoError(t, os.WriteFile(filepath.Join(path, name), []byte("x"), 0o600))
	}
}
