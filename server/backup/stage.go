package backup

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"narad/env/vfs"
)

// Files are written in a hidden directory beside their places, and moved there once they are whole
// and durable. A command that fails or is killed thus leaves nothing that looks like its result. A
// lock tells a stage that is in use from one that a kill has left, which the next command removes.

const (
	stagePrefix = ".narad-unfinished-"
	stageLock   = "lock"
	stageLocked = "locked" // created once the lock is held
)

// stage is such a directory. Only its owner can read it.
type stage struct {
	dir  string
	lock io.Closer // nil if the file system has no locks
}

// newStage returns a stage on the file system of dir, which need not exist yet.
func newStage(dir string) (*stage, error) {
	parent, _, err := splitMissing(dir)
	if err != nil {
		return nil, err
	}
	removeStaleStages(parent)
	path, err := os.MkdirTemp(parent, stagePrefix) // with mode 0700
	if cause, ok := errors.AsType[*fs.PathError](err); ok {
		return nil, fmt.Errorf("cannot write in %s: %w", parent, cause.Err)
	}
	s := &stage{dir: path}
	if s.lock, err = lockStage(path); err == nil {
		_ = os.WriteFile(filepath.Join(path, stageLocked), nil, 0o600) // or it is never removed
	}
	return s, nil
}

func lockStage(path string) (io.Closer, error) {
	dir, err := vfs.OS{}.OpenRoot(path, false)
	if err != nil {
		return nil, err
	}
	defer dir.Close()
	return dir.Lock(stageLock)
}

func removeStaleStages(parent string) {
	entries, _ := os.ReadDir(parent)
	for _, e := range entries {
		if !e.IsDir() || !strings.HasPrefix(e.Name(), stagePrefix) {
			continue
		}
		stale := stage{dir: filepath.Join(parent, e.Name())}
		_, err := os.Lstat(filepath.Join(stale.dir, stageLocked))
		if err == nil {
			stale.lock, err = lockStage(stale.dir)
		}
		if err == nil {
			stale.remove()
		}
	}
}

// remove removes the stage with all that is still in it.
func (s *stage) remove() {
	if s.lock != nil {
		s.lock.Close()
	}
	_ = os.RemoveAll(s.dir)
}

// newFile returns an empty file, which only its owner can read.
func (s *stage) newFile() (*topicFile, error) {
	f, err := os.CreateTemp(s.dir, "")
	if err != nil {
		return nil, err
	}
	return &topicFile{path: f.Name()}, f.Close()
}

// splitMissing returns the nearest directory that exists on the way to dir, and the missing ones
// below it, from the top.
func splitMissing(dir string) (existing string, missing []string, _ error) {
	for ; ; dir = filepath.Dir(dir) {
		info, err := os.Stat(dir)
		switch {
		case err == nil && info.IsDir():
			return dir, missing, nil
		case err == nil:
			return "", nil, fmt.Errorf("%s is not a directory", dir)
		case !errors.Is(err, fs.ErrNotExist) || dir == filepath.Dir(dir):
			return "", nil, err
		}
		missing = append([]string{dir}, missing...)
	}
}

// inDirectory durably creates dir and its missing parents, which only their owner can read. It then
// calls fill, and syncs dir. After an error it removes those that it has made, if they are empty.
func inDirectory(dir string, fill func() error) (err error) {
	_, missing, err := splitMissing(dir)
	if err != nil {
		return err
	}
	for _, path := range missing {
		if err := os.Mkdir(path, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
			return err
		}
		defer func() {
			if err != nil {
				_ = os.Remove(path)
			}
		}()
		if err := syncDirectory(filepath.Dir(path)); err != nil {
			return err
		}
	}
	if err := fill(); err != nil {
		return err
	}
	return syncDirectory(dir)
}

func syncDirectory(path string) error {
	dir, err := vfs.OS{}.OpenRoot(path, false)
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}

// spoolFile is a temporary file of messages, which only its owner can read.
type spoolFile struct{ *os.File }

// newSpoolFile takes dir as [os.CreateTemp] does.
func newSpoolFile(dir string) (spoolFile, error) {
	f, err := os.CreateTemp(dir, "narad-messages-*")
	if err == nil {
		_ = os.Remove(f.Name()) // so that a kill leaves nothing behind; Windows refuses
	}
	return spoolFile{f}, err
}

// Close closes the file and removes it.
func (f spoolFile) Close() {
	f.File.Close()
	_ = os.Remove(f.Name())
}
