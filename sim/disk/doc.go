// Package disk models a simulated machine's disk as a plain value. It tracks the page cache (what
// processes see), the durable image (what is on the medium), and every state between the two that a
// power loss may leave. The package is deterministic and has no notion of time. Package sim wraps
// it and decides how long operations take, which tasks run meanwhile and when faults occur.
//
// # The model
//
//	            WriteAt, Truncate, Create, Rename, Remove …
//	                              │ at once
//	                              ▼
//	page cache    ┌──────────────────────────────────────────────┐   survives ProcessCrash
//	(visible)     │ names    sizes    sectors of 512 bytes       │   ◄── ReadAt, Lookup, List
//	              └──────────────────────────────────────────────┘
//	unsynced      │ operations on names, in order,               │
//	              │   each resting on earlier ones               │   Sync        sectors, size
//	              │ sizes of a file, in order                    │   SyncDir     names
//	              │ contents of a sector, in order               │   Background  an admissible part
//	              ┌──────────────────────────────────────────────┐
//	disk          │ names    sizes    sectors                    │   ◄── DurableFile, DurableHash
//	(durable)     └──────────────────────────────────────────────┘
//
// After a power loss the disk holds the durable image and an admissible subset of the unsynced
// state. [Disk.PowerLoss] picks one such outcome using a [Chooser], and [Disk.Crashes] enumerates
// all distinct images. Given the same operations and choices, both produce the same disks.
// [Disk.Without] builds the outcome that lacks particular changes, which is how a failure is
// minimized and explained.
//
// An [Adversarial] disk admits these outcomes:
//
//   - Sectors (D1, D5). Each sector holds either its durable contents or the contents after any
//     later write, independently of all other sectors. A write of several sectors can therefore
//     tear; a single sector never does.
//   - Sizes (D1). Each file has its durable size or any later one, independently of its sectors. A
//     size without its data shows zeros; data without its size shows nothing.
//   - Names (D3). An operation on a name depends on the operation before it on the same name in the
//     same directory. The removal of a directory also depends on all operations on names in it; a
//     rename into a directory depends on the creation of that directory. Any subset of the
//     operations survives that contains the dependencies of each of its members. A name thus goes
//     through its values in order, and names are independent of each other. A rename is atomic:
//     the file has its old name or its new one, never both or none.
//   - A file whose removal is undone has its durable contents, or any other admissible contents.
//   - SyncDir makes the operations on names in that directory durable, with their dependencies. A
//     rename between two directories needs the sync of both; after one sync a power loss can still
//     undo it. SyncDir does not make the name of the directory itself durable: if that name is
//     lost, everything below it is lost.
//
// [Ordered] adds the guarantees of ext4 with data=ordered and delayed allocation:
//
//   - One journal holds the operations on names and the sizes set by Truncate and Preallocate. A
//     prefix of the journal survives. Every Sync and SyncDir commits the whole journal.
//   - A size change caused by a write enters the journal once its data is on disk. It can be lost
//     while later names survive (the empty file after a rename without a sync), but never
//     survives without the data.
//   - A truncation that survives removes the data permanently: later growth shows zeros. Until the
//     truncation is durable, later writes to the freed pages are not visible after a power loss.
//   - Overwritten sectors are not ordered at all.
//
// The tables in testdata/crashes.txt give the exact sets for about ninety small programs.
//
// # Faults
//
// Faults happen only on request: [Disk.WriteShort], [Disk.SyncFails] with [Disk.Evict],
// [Disk.FlipBit], [Disk.Spoil], [Disk.LoseWrite], [Disk.MisdirectWrite], [Disk.SetCapacity], and
// [Loss.TornGarbage]. Only the last violates rule D5. As on Linux (rule D4), a failed sync
// marks pages clean although the disk has the old bytes, so a second sync succeeds without writing
// anything.
//
// # Not modelled
//
//   - Symbolic links, permissions, extended attributes, holes of sparse files.
//   - The loss of modification times: they always survive.
//   - Stale bytes, either beyond the end of a file or from other files in new blocks: both read as
//     zeros.
//   - The early allocation of ext4 when a rename replaces a file.
//   - An fdatasync that skips the journal commit because no entry concerns the file. Here every
//     Sync commits, so Ordered can make more durable than real ext4 would; Adversarial never does.
//   - Space taken by directories and names; a removed file frees its space at once.
//   - A write cache in the device that a sync does not reach, except through LoseWrite.
//
// To bound memory, some unsynced state becomes durable early. Beyond 256 name operations, the
// oldest become durable. Beyond 12 size changes of one file, adjacent extensions merge or the
// oldest change becomes durable. Beyond 6 versions of a sector, intermediate ones are dropped.
// These limits only remove outcomes; they never add any.
//
// # Representation
//
// A file's contents are a table of 32 KiB leaves that point to immutable sectors. Inodes and leaves
// are either owned by one disk or shared copy-on-write, so a clone or crash image copies only what
// it changes and costs about a microsecond.
//
// Every operation that changes something gets a stamp, a number that orders it among all others.
// To read the package, start with the unsynced state that stamps label (dirty.go for contents,
// pending.go for names), then see how a power loss chooses from it (choice.go) and applies the
// choice (crash.go).
package disk
