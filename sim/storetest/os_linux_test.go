package storetest_test

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/env"
	"narad/internal/testutil/testsize"
	"narad/sim"
	"narad/sim/storetest"
)

// file has the methods of storetest.File.
type file interface {
	io.ReadWriteSeeker
	io.ReaderAt
	io.WriterAt
	io.StringWriter
	io.Closer
	Name() string
	Stat() (fs.FileInfo, error)
	Sync() error
	Truncate(int64) error
	ReadDir(int) ([]fs.DirEntry, error)
	Readdir(int) ([]fs.FileInfo, error)
	Readdirnames(int) ([]string, error)
}

// system has the functions of package os, or the methods of storetest.OS.
type system[F file] struct {
	open, create      func(string) (F, error)
	openFile          func(string, int, fs.FileMode) (F, error)
	readFile          func(string) ([]byte, error)
	writeFile         func(string, []byte, fs.FileMode) error
	truncate          func(string, int64) error
	readDir           func(string) ([]fs.DirEntry, error)
	stat              func(string) (fs.FileInfo, error)
	mkdir, mkdirAll   func(string, fs.FileMode) error
	remove, removeAll func(string) error
	rename            func(string, string) error
}

// TestOSIsLikePackageOS makes the same random calls on the simulated disk and on the real one.
func TestOSIsLikePackageOS(t *testing.T) {
	for i := range testsize.Pick(15, 100, 1000, 30_000) {
		seed := testsize.Seed() + uint64(i)
		t.Chdir(t.TempDir())
		want := system[*os.File]{
			os.Open, os.Create, os.OpenFile, os.ReadFile, os.WriteFile, os.Truncate, os.ReadDir,
			os.Stat, os.Mkdir, os.MkdirAll, os.Remove, os.RemoveAll, os.Rename,
		}.play(seed)

		var got []string
		w := sim.New(sim.Options{Seed: seed})
		w.Machine("m", sim.MachineConfig{}).Boot(func(e *env.Env) {
			o := storetest.NewOS(e)
			got = system[*storetest.File]{
				o.Open, o.Create, o.OpenFile, o.ReadFile, o.WriteFile, o.Truncate, o.ReadDir,
				o.Stat, o.Mkdir, o.MkdirAll, o.Remove, o.RemoveAll, o.Rename,
			}.play(seed)
			w.Stop()
		})
		require.NoError(t, w.Run(0))
		require.Equal(t, strings.Join(want, "\n"), strings.Join(got, "\n"), "seed %d", seed)
	}
}

// player makes random calls, and notes their results.
type player struct {
	*rand.Rand
	lines []string
}

func oneOf[V any](p *player, values ...V) V { return values[p.IntN(len(values))] }

func (p *player) path() string {
	return oneOf(p, "a", "a", "b", "b", "./b", "d", "d", "d/a", "d//a", "d/e", "d/e/a", "")
}

func (p *player) data() []byte {
	return bytes.Repeat([]byte{'a' + byte(p.IntN(26))}, 1+p.IntN(9))
}

// note returns a function that records the results of a call.
func (p *player) note(call ...any) func(results ...any) {
	return func(results ...any) {
		for i, r := range results {
			results[i] = describe(r)
		}
		p.lines = append(p.lines, fmt.Sprintf("%v: %q", call, results))
	}
}

// describe returns the part of a result that does not depend on the file system.
func describe(result any) string {
	switch r := result.(type) {
	case error:
		errno, _ := errors.AsType[syscall.Errno](r)
		return fmt.Sprintf("error %d, EOF %t, closed %t, missing %t, exists %t",
			errno, r == io.EOF, errors.Is(r, fs.ErrClosed), os.IsNotExist(r), os.IsExist(r))
	case fs.FileInfo:
		if r.IsDir() {
			return fmt.Sprint(r.Name(), r.Mode().Type())
		}
		return fmt.Sprint(r.Name(), r.Mode().Type(), r.Size())
	case []byte:
		return string(r)
	}
	return fmt.Sprint(result)
}

func (s system[F]) play(seed uint64) []string {
	p := &player{Rand: rand.New(rand.NewPCG(seed, 0))}
	var files []file
	for range 200 {
		if len(files) > 0 && p.IntN(2) == 0 {
			p.use(oneOf(p, files[max(len(files)-4, 0):]...))
		} else if f := s.callOnPath(p); f != nil {
			files = append(files, f)
			defer f.Close()
		}
	}
	return p.lines
}

// callOnPath calls a random function, and returns the file that it has opened, if any.
func (s system[F]) callOnPath(p *player) file {
	name, data := p.path(), p.data()
	opened := func(f F, err error) file {
		if p.note("open", name)(err); err != nil {
			return nil
		}
		return f
	}
	switch p.IntN(16) {
	case 0:
		return opened(s.create(name))
	case 1:
		p.note("readFile", name)(s.readFile(name))
	case 2:
		p.note("writeFile", name)(s.writeFile(name, data, 0o600))
	case 3:
		p.note("truncate", name)(s.truncate(name, p.Int64N(20)))
	case 4:
		name = oneOf(p, name, ".")
		p.note("readDir", name)(s.readDir(name))
	case 5:
		name = oneOf(p, name, name, ".")
		p.note("stat", name)(s.stat(name))
	case 6:
		name = oneOf(p, name, "d", ".")
		p.note("mkdir", name)(s.mkdir(name, 0o700))
	case 7:
		name = oneOf(p, "a", "d", "d/e", "d/e/a", ".", "")
		p.note("mkdirAll", name)(s.mkdirAll(name, 0o700))
	case 8:
		p.note("remove", name)(s.remove(name))
	case 9:
		p.note("removeAll", name)(s.removeAll(name))
	case 10:
		if to := p.path(); name != "" && to != "" { // or either of two errors may be reported
			p.note("rename", name, to)(s.rename(name, to))
		}
	case 11:
		name = oneOf(p, name, ".")
		return opened(s.open(name))
	default:
		flag := oneOf(p, os.O_RDONLY, os.O_WRONLY, os.O_RDWR, os.O_RDWR) |
			oneOf(p, 0, os.O_CREATE, os.O_CREATE, os.O_CREATE|os.O_EXCL) |
			oneOf(p, 0, 0, os.O_APPEND) | oneOf(p, 0, 0, 0, os.O_TRUNC)
		p.note("flags", flag)()
		return opened(s.openFile(name, flag, 0o600))
	}
	return nil
}

// use calls a random method of f.
func (p *player) use(f file) {
	data, off := p.data(), p.Int64N(20)
	info, err := f.Stat()
	p.note("fstat", f.Name())(info, err)
	switch p.IntN(12) {
	case 0, 1:
		n, err := f.Read(data[1:])
		p.note("read")(n, err, data)
	case 2:
		n, err := f.ReadAt(data, off)
		p.note("readAt", off)(n, err, data)
	case 3, 4:
		p.note("write")(f.Write(data[1:]))
	case 5:
		p.note("writeString")(f.WriteString(string(data)))
	case 6:
		if err == nil { // package os looks at the flags first
			p.note("writeAt", off)(f.WriteAt(data, off))
		}
	case 7, 8:
		if whence := p.IntN(3); err != nil || !info.IsDir() {
			p.note("seek", off-5, whence)(f.Seek(off-5, whence))
		}
	case 9:
		p.note("ftruncate", off-1)(f.Truncate(off - 1))
	case 10:
		if err == nil { // after Close, package os has an error of its own
			p.list(f, info)
		}
	default:
		if p.IntN(8) == 0 {
			p.note("sync")(f.Sync())
		} else {
			p.note("close")(f.Close())
		}
	}
}

// list reads a directory in pieces. The real order is arbitrary.
func (p *player) list(f file, info fs.FileInfo) {
	if info.IsDir() {
		defer f.Seek(0, io.SeekStart) // at the end of a directory, ext4 fails a read differently
	}
	names, err := f.Readdirnames(1)
	if errors.Is(err, fs.ErrNotExist) || err == io.EOF {
		return // Linux tells a directory that was removed from an empty one
	}
	p.note("readdirnames")(len(names), err)
	infos, err := f.Readdir(1)
	p.note("readdir")(len(infos), err)
	entries, err := f.ReadDir(-1)
	for _, info := range infos {
		names = append(names, info.Name())
	}
	for _, entry := range entries {
		names = append(names, entry.Name())
	}
	slices.Sort(names)
	p.note("entries")(names, err)
}
