// Package faultdisk mounts a FUSE passthrough that injects errors, so that a real process can be
// tested against a failing disk. It needs /dev/fuse and permission to mount; [Mount] reports if
// either is missing.
//
// This package is not a stable API.
//
// It does not simulate power loss, but [MountObserved] reports every change, from which package
// sim/crash derives the states that a power loss could leave.
package faultdisk

import "syscall"

// Op is a kind of call.
type Op string

// Operations that can fail.
const (
	Read   Op = "read"
	Write  Op = "write" // including any call that extends a file
	Sync   Op = "sync"  // of files and directories
	Create Op = "create"
	Rename Op = "rename"
	Remove Op = "remove"
)

// Ops lists every Op.
var Ops = []Op{Read, Write, Sync, Create, Rename, Remove}

// Kind is the kind of a [Call].
type Kind int

// The calls that an [Observer] sees.
const (
	CallCreate    Kind = iota // Dir, Name, Mode; the result is File
	CallMkdir                 // Dir, Name, Mode; the result is File
	CallSymlink               // Dir, Name, and the target in Data; the result is File
	CallLink                  // File gets the name Dir, Name
	CallRename                // Dir, Name becomes ToDir, ToName
	CallRemove                // Dir, Name: a file or a directory
	CallWrite                 // File, Off, Data
	CallTruncate              // File, Size
	CallAllocate              // fallocate that extends File to at least Size
	CallZero                  // fallocate that clears Size bytes of File at Off, keeping its size
	CallChmod                 // File, Mode
	CallSync                  // File; also follows each write with O_SYNC or O_DSYNC, and msync
	CallSyncDir               // File
	CallUnmodeled             // a call that was refused or is not reported; Name describes it
)

// Call is a change to the mounted directory, or a sync. Files and directories are identified by
// inode number; a number may be reused once its file is removed and closed.
type Call struct {
	Kind             Kind
	File, Dir, ToDir uint64
	Name, ToName     string
	Off, Size        int64
	Mode             uint32 // permissions
	Data             []byte // owned by the observer
}

// Root is the inode number of the mounted directory in a [Call].
const Root = 0

// Observer receives the calls on a mount, one at a time and in the order in which they take effect.
// Its methods must not use the mount.
type Observer interface {
	// Before runs before each call. A result other than 0 fails the call with that error.
	Before(*Call) syscall.Errno
	// After runs once a call has succeeded, before the caller learns of it.
	After(*Call)
}
