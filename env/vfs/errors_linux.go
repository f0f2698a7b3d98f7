package vfs

import "syscall"

// These lists follow blk_errors in the kernel's block/blk-core.c, and add the errors of the file
// systems. A full disk ([IsNoSpace]), a read-only one and a lack of memory are no I/O errors.
var (
	// sectorErrors can concern one place on a disk that otherwise works.
	sectorErrors = []syscall.Errno{
		syscall.EIO,       // any failed read through the page cache, and a checksum of btrfs
		syscall.ENODATA,   // "critical medium": NVMe and SCSI cannot read the sector
		syscall.EILSEQ,    // "protection": the sector fails its integrity check
		syscall.EREMOTEIO, // "critical target"
		syscall.ETIMEDOUT, // "timeout", as while a drive keeps retrying a sector
		syscall.ETIME,     // "duration limit exceeded": the drive has ended such retries
		syscall.EBADMSG,   // EFSBADCRC: the file system's metadata fails its checksum
		syscall.EUCLEAN,   // EFSCORRUPTED: that metadata is invalid
	}
	// outageErrors say that the disk cannot be reached. Its data may be intact, so they are never a
	// reason to give up a page.
	outageErrors = []syscall.Errno{
		syscall.ENOLINK,  // "recoverable transport"
		syscall.EBADE,    // "reservation conflict": another host has the disk
		syscall.ENODEV,   // "device offline"
		syscall.ENXIO,    // the device is gone
		syscall.ENOTCONN, // the server of a FUSE file system is gone
	}
)
