// Package vfs is the interface between Narad and a disk: directories, files, bytes, and their
// durability.
//
// Code that stores data gets a [Dir], an open directory. A Dir keeps leading to the same directory
// even when its path is renamed, removed or replaced by another one. Names given to a Dir are
// slash-separated paths below it and can never escape it.
//
//	root, err := OS{}.OpenRoot(path, true)
//	f, err := root.Create("name")   // then f.WriteAt, f.Sync
//	err = root.Sync()               // makes the name durable
//
// # Durability
//
// The rules are the weakest that disks and file systems really give. Code that uses this package
// must be correct under them.
//
//	D1  Every reader of the file sees a write at once (page cache), and the write survives the
//	    death of the process. Until [File.Sync] returns nil, a power failure may undo it: each
//	    512-byte sector on its own, in any order, and the file's size separately from its
//	    contents.
//	D2  File.Sync makes the contents and the size durable (fdatasync), not the name.
//	D3  [Dir.Sync] makes durable the names created, renamed and removed in that directory, and
//	    nothing below it. Without it a power failure may undo any of them, in any order.
//	D4  After a failed Sync the contents of the disk are unknown, and the next Sync may return nil
//	    although the data is gone. Callers must never rely on a later Sync.
//	D5  One sector is written atomically: after a power failure it holds the old or the new 512
//	    bytes.
//
// # Implementations
//
//   - [OS], the file systems of the operating system. Files: os.go; os_unix.go (common to all
//     unixes); os_linux.go, handle_linux.go (files
//     that the kernel finds in one call); os_bsd.go (macOS too); os_darwin.go ([DeviceSyncer]);
//     os_windows.go. Linux is the main target. Other systems keep the same rules with simpler
//     means: they reserve no space and only grow the file. On Windows names are durable when NTFS
//     makes them so, and an empty directory is replaced in two steps.
//   - sim/disk below package sim: a simulated disk with page cache, pending sectors and pending
//     names.
//
// Both pass the suite in package vfstest. The package knows nothing of time or tasks.
package vfs
