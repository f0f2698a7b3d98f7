//go:build linux

// Package faultdisk mounts a directory that fails on demand: a real process works on real
// files, and single calls, or all calls of a kind, answer an error. It needs /dev/fuse and the
// right to mount; [Mount] says so when they are missing.
//
// What reaches the directory below is kept by the system as usual: a power loss is the subject of
// the simulator and of package sim/realfs.
package faultdisk

import (
	"cmp"
	"fmt"
	"sync"
	"syscall"

	"github.com/hanwen/go-fuse/v2/fs"
	"github.com/hanwen/go-fuse/v2/fuse"
)

// Op is a kind of call.
type Op string

// The kinds of calls that can fail.
const (
	Read   Op = "read"
	Write  Op = "write" // also what makes a file longer
	Sync   Op = "sync"  // of files and directories
	Create Op = "create"
	Rename Op = "rename"
	Remove Op = "remove"
)

// Ops are all kinds.
var Ops = []Op{Read, Write, Sync, Create, Rename, Remove}

// Disk is a mounted directory. Its methods may be called at any time, by any goroutine.
type Disk struct {
	server *fuse.Server

	mu     sync.Mutex // guards the fields below
	rule   func(Op) syscall.Errno
	full   bool
	hung   chan struct{} // syncs wait until it is closed; nil: they do not
	failed map[Op]int
}

// Mount shows the directory below at the directory at, both of which exist, until [Disk.Close].
func Mount(below, at string) (*Disk, error) {
	root, err := fs.NewLoopbackRoot(below)
	if err != nil {
		return nil, fmt.Errorf("faultdisk: %w", err)
	}
	d := &Disk{failed: map[Op]int{}}
	raw := &faulty{fs.NewNodeFS(root, &fs.Options{}), d}
	options := &fuse.MountOptions{
		DirectMount: true, Name: "faultdisk", FsName: below,
		DisabledCapabilities: fuse.CAP_PASSTHROUGH, // the kernel would write past the faults
	}
	if d.server, err = fuse.NewServer(raw, at, options); err != nil {
		return nil, fmt.Errorf("faultdisk: mount %s: %w", at, err)
	}
	go d.server.Serve()
	if err := d.server.WaitMount(); err != nil {
		return nil, fmt.Errorf("faultdisk: mount %s: %w", at, err)
	}
	return d, nil
}

// Close unmounts the directory. No process may use it any more.
func (d *Disk) Close() error { return d.server.Unmount() }

// FailWhile makes each call fail for which the rule returns an error number, until [Disk.Heal].
// The rule is called for one call at a time.
func (d *Disk) FailWhile(rule func(Op) syscall.Errno) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.rule = rule
}

// FailOnce makes the n-th call of a kind from now on fail, counted from 1, and no other.
func (d *Disk) FailOnce(op Op, n int, errno syscall.Errno) {
	d.FailWhile(func(called Op) syscall.Errno {
		if called != op {
			return 0
		}
		if n--; n == 0 {
			return errno
		}
		return 0
	})
}

// Fill makes the disk a full one: it has no free space, and what needs some fails with ENOSPC.
func (d *Disk) Fill() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.full = true
}

// Hang blocks every sync until [Disk.Heal].
func (d *Disk) Hang() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.hung = cmp.Or(d.hung, make(chan struct{}))
}

// Heal ends all faults.
func (d *Disk) Heal() {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.hung != nil {
		close(d.hung)
	}
	d.rule, d.full, d.hung = nil, false, nil
}

// Failed returns how many calls of each kind were made to fail so far.
func (d *Disk) Failed() map[Op]int {
	d.mu.Lock()
	defer d.mu.Unlock()
	counts := make(map[Op]int, len(d.failed))
	for op, n := range d.failed {
		counts[op] = n
	}
	return counts
}

// isFull reports whether the disk is full.
func (d *Disk) isFull() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.full
}

// judge returns how a call ends that must fail, and fuse.OK for one that may go on. needsSpace is
// set for calls that a full disk refuses.
func (d *Disk) judge(op Op, needsSpace bool) fuse.Status {
	d.mu.Lock()
	defer d.mu.Unlock()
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
