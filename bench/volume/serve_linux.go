package volume

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fs"
	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"
)

// size is the volume's capacity. Only what is written takes memory.
const size = 16 << 30

// Serve mounts an empty volume on the directory dir, calls use, and removes the volume. It needs
// root, /dev/fuse, losetup and mkfs.ext4.
//
// Call it in a process of its own. One that used its own volume could not exit while it had writes
// in flight.
func Serve(dir string, m Model, use func()) (err error) {
	if os.Geteuid() != 0 {
		return errors.New("a modelled volume needs root, to mount a loop device")
	}
	runtime.GOMAXPROCS(16) // a sleeping request must not keep the next from being read
	img := &image{began: time.Now()}
	img.data, err = unix.Mmap(-1, 0, size, unix.PROT_READ|unix.PROT_WRITE,
		unix.MAP_PRIVATE|unix.MAP_ANONYMOUS|unix.MAP_NORESERVE)
	if err != nil {
		return err
	}
	server, err := img.mount(dir)
	if err != nil {
		return fmt.Errorf("a modelled volume needs FUSE: %w", err)
	}
	device, err := run("losetup", "--find", "--show", "--direct-io=on", filepath.Join(dir, "image"))
	// The loop device keeps the image open, and the server ends when that is detached.
	if err := errors.Join(err, unix.Unmount(dir, unix.MNT_DETACH)); err != nil {
		return err
	}
	defer func() {
		if _, failed := run("losetup", "--detach", device); failed != nil {
			err = errors.Join(err, failed)
			return
		}
		server.Wait()
	}()

	if _, err := run("mkfs.ext4", "-q", "-m0", "-N100000", "-Enodiscard,lazy_itable_init=0", device); err != nil {
		return err
	}
	// These outlast the image, and the device's next user may depend on its flushes.
	for name, value := range map[string]string{
		"write_cache": "write through", "max_sectors_kb": strconv.Itoa(maxRequest >> 10),
	} {
		path := filepath.Join("/sys/block", filepath.Base(device), "queue", name)
		old, err := os.ReadFile(path)
		if err := errors.Join(err, os.WriteFile(path, []byte(value), 0)); err != nil {
			return err
		}
		defer os.WriteFile(path, old, 0)
	}
	if err := unix.Mount(device, dir, "ext4", 0, ""); err != nil {
		return fmt.Errorf("mount %s: %w", device, err)
	}
	img.throttle.Store(&throttle{Model: m})
	use()
	img.throttle.Store(nil)
	return unix.Unmount(dir, unix.MNT_DETACH)
}

// run runs one of the system's tools, and returns its output.
func run(tool string, args ...string) (string, error) {
	if _, err := exec.LookPath(tool); err != nil {
		tool = "/sbin/" + tool
	}
	out, err := exec.Command(tool, args...).CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("%s: %w: %s", tool, err, out)
	}
	return strings.TrimSpace(string(out)), nil
}

// image is the file under the loop device.
type image struct {
	fs.Inode
	data     []byte
	began    time.Time
	throttle atomic.Pointer[throttle] // nil while the file system is made and removed
}

// mount makes the image the only file in dir.
func (m *image) mount(dir string) (*fuse.Server, error) {
	root := new(fs.Inode)
	return fs.Mount(dir, root, &fs.Options{
		AttrTimeout: new(time.Hour),
		MountOptions: fuse.MountOptions{
			DirectMountStrict: true, AllowOther: true, DisableXAttrs: true,
			MaxWrite: maxRequest, MaxBackground: 512, ExtraCapabilities: fuse.CAP_ASYNC_DIO,
		},
		OnAdd: func(ctx context.Context) {
			root.AddChild("image", root.NewPersistentInode(ctx, m, fs.StableAttr{}), false)
		},
	})
}

func (m *image) Getattr(_ context.Context, _ fs.FileHandle, out *fuse.AttrOut) syscall.Errno {
	out.Mode, out.Size = 0o600, size
	return 0
}

func (m *image) Open(context.Context, uint32) (fs.FileHandle, uint32, syscall.Errno) {
	return nil, fuse.FOPEN_DIRECT_IO | fuse.FOPEN_PARALLEL_DIRECT_WRITES, 0
}

func (m *image) Read(_ context.Context, _ fs.FileHandle, p []byte, at int64) (fuse.ReadResult, syscall.Errno) {
	return fuse.ReadResultData(p[:m.transfer(p, m.data[at:])]), 0
}

func (m *image) Write(_ context.Context, _ fs.FileHandle, p []byte, at int64) (uint32, syscall.Errno) {
	return uint32(m.transfer(m.data[at:], p)), 0
}

// transfer is like copy, but takes as long as the model says.
func (m *image) transfer(to, from []byte) int {
	due := time.Since(m.began)
	if t := m.throttle.Load(); t != nil {
		due += t.delay(due, min(len(to), len(from)))
	}
	n := copy(to, from)
	// Go's timers would add up to a millisecond.
	for left := due - time.Since(m.began); left > 0; left = due - time.Since(m.began) {
		_ = unix.Nanosleep(new(unix.NsecToTimespec(int64(left))), nil) // fails only if interrupted
	}
	return n
}

func (m *image) Fsync(context.Context, fs.FileHandle, uint32) syscall.Errno { return 0 }

// ProcAttr returns the attributes for a process that calls [Serve]. It must outlive the volume's
// users, so Ctrl-C must not reach it.
func ProcAttr() *syscall.SysProcAttr { return &syscall.SysProcAttr{Setpgid: true} }
