//go:build linux

package faultdisk

import (
	"fmt"
	"maps"
	"os/exec"
	"sync"
	"syscall"

	"github.com/hanwen/go-fuse/v2/fs"
	"github.com/hanwen/go-fuse/v2/fuse"
)

// Disk is a mounted directory. It is safe for concurrent use.
type Disk struct {
	server     *fuse.Server
	mountPoint string

	mu     sync.Mutex // guards the fields below
	rule   func(Op) syscall.Errno
	full   bool
	hung   chan struct{} // if not nil, syncs block until it is closed
	failed map[Op]int
}

// Mount exposes the directory backing at mountPoint until [Disk.Close]. Both must exist.
func Mount(backing, mountPoint string) (*Disk, error) {
	unwrapped := func(raw fuse.RawFileSystem) fuse.RawFileSystem { return raw }
	return mount(backing, mountPoint, &fs.Options{}, unwrapped)
}

// mount injects faults above the file system that wrap puts around the passthrough.
func mount(
	backing, mountPoint string, o *fs.Options, wrap func(fuse.RawFileSystem) fuse.RawFileSystem,
) (*Disk, error) {
	root, err := fs.NewLoopbackRoot(backing)
	if err != nil {
		return nil, fmt.Errorf("faultdisk: %w", err)
	}
	d := &Disk{failed: map[Op]int{}, mountPoint: mountPoint}
	raw := &faulty{wrap(fs.NewNodeFS(root, o)), d}
	options := &fuse.MountOptions{
		DirectMount: true, Name: "faultdisk", FsName: backing,
		// Each of these would hide calls: writes, truncations by open, and lookups.
		DisabledCapabilities: fuse.CAP_PASSTHROUGH | fuse.CAP_ATOMIC_O_TRUNC,
		DisableReadDirPlus:   true,
		DisableXAttrs:        o.DisableXAttrs,
	}
	if d.server, err = fuse.NewServer(raw, mountPoint, options); err != nil {
		return nil, fmt.Errorf("faultdisk: mount %s: %w", mountPoint, err)
	}
	go d.server.Serve()
	if err := d.server.WaitMount(); err != nil {
		d.Close()
		return nil, fmt.Errorf("faultdisk: mount %s: %w", mountPoint, err)
	}
	return d, nil
}

// Close unmounts the directory. If a process still uses it, the mount is detached instead.
func (d *Disk) Close() error {
	err := d.server.Unmount()
	if err == nil || syscall.Unmount(d.mountPoint, syscall.MNT_FORCE|syscall.MNT_DETACH) == nil {
		return nil
	}
	for _, helper := range []string{"fusermount3", "fusermount"} {
		if exec.Command(helper, "-uz", d.mountPoint).Run() == nil {
			return nil
		}
	}
	return fmt.Errorf("faultdisk: unmount %s: %w", d.mountPoint, err)
}

// FailWhile fails every call for which rule returns an errno, until [Disk.Heal]. Calls to rule are
// serialized.
func (d *Disk) FailWhile(rule func(Op) syscall.Errno) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.rule = rule
}

// FailOnce fails only the n-th op call from now, counting from 1.
func (d *Disk) FailOnce(op Op, n int, errno syscall.Errno) {
	d.FailWhile(func(called Op) syscall.Errno {
		if called != op {
			return 0
		}
		n--
		if n == 0 {
			return errno
		}
		return 0
	})
}

// Fill makes the disk report no free space, and fail allocating calls with ENOSPC.
func (d *Disk) Fill() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.full = true
}

// Hang blocks every sync until [Disk.Heal].
func (d *Disk) Hang() {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.hung == nil {
		d.hung = make(chan struct{})
	}
}

// Heal clears all faults.
func (d *Disk) Heal() {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.hung != nil {
		close(d.hung)
	}
	d.rule = nil
	d.full = false
	d.hung = nil
}

// Failed returns the number of injected failures by kind.
func (d *Disk) Failed() map[Op]int {
	d.mu.Lock()
	defer d.mu.Unlock()
	return maps.Clone(d.failed)
}

// isFull reports whether the disk is full.
func (d *Disk) isFull() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.full
}

// injectFault returns the error to inject into a call, or fuse.OK. needsSpace is set for calls that
// fail on a full disk.
func (d *Disk) injectFault(op Op, needsSpace bool) fuse.Status {
	d.mu.Lock()
	defer d.mu.Unlock()
	// Hang without the lock, which Heal needs.
	if hung := d.hung; hung != nil && op == Sync {
		d.mu.Unlock()
		<-hung
		d.mu.Lock()
	}

	errno := syscall.Errno(0)
	if d.rule != nil {
		errno = d.rule(op)
	}
	if errno == 0 && d.full && needsSpace {
		errno = syscall.ENOSPC
	}
	if errno != 0 {
		d.failed[op]++
	}
	return fuse.Status(errno)
}
