// Package vfs is Narad's file system interface, with explicit durability rules.
//
// Code that stores data is given a [Dir], an open directory. A Dir refers to the same directory
// even if its path is renamed, removed or replaced. Names passed to it are slash-separated relative
// paths that cannot escape it.
//
//	root, err := OS{}.OpenRoot(path, true)
//	f, err := root.Create("name")   // then f.WriteAt, f.Sync
//	err = root.Sync()               // makes the name durable
//
// # Durability
//
// These are the weakest guarantees that real disks and file systems give. Callers must be correct
// under them.
//
//	D1  A write is immediately visible to all readers (page cache) and survives a process crash.
//	    Until [File.Sync] returns nil, a power loss may undo it: each 512-byte sector
//	    independently, in any order, and the file's size independently of its contents.
//	D2  File.Sync makes the contents and size durable (fdatasync), but not the name.
//	D3  [Dir.Sync] makes creations, renames and removals in that directory durable, and nothing
//	    below it. Until then a power loss may undo any of them, in any order.
//	D4  After a failed File.Sync the disk's contents are unknown, and the next Sync may return nil
//	    even though the data is gone. Callers must never rely on retrying a File.Sync.
//	D5  Sector writes are atomic: after a power loss a sector holds either its old or its new
//	    512 bytes.
//	D6  A creation, rename or removal that fails with an I/O error or for lack of space may have
//	    taken effect all the same.
//	D7  A Dir.Sync that succeeds has made all the directory's names durable, whatever happened
//	    before. One that fails with an I/O error means that the file system is broken: the
//	    process must change no more names in it. A [Latch] enforces that.
//	D8  A read may fail with an I/O error ([IsIOError]) for a while, or until the page is written
//	    again as a whole. A write to a part of such a page fails too. The error alone is no reason
//	    to give up data: a [SectorWatch] decides that, and the page then reads as corrupt.
//
// # Implementations
//
//   - [OS] uses the operating system. Linux is the main target. Other systems follow the same
//     rules by simpler means: Preallocate extends the file without reserving space. On Windows,
//     names become durable when NTFS journals them, and replacing an empty directory takes two
//     steps.
//   - Package sim/disk simulates a disk with a page cache, unsynced sectors and unsynced names.
//
// Both pass the conformance suite in package vfstest.
package vfs
