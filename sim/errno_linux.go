package sim

import "syscall"

// The errors of a failing disk, from blk_errors in the kernel's block/blk-core.c, and from ext4 and
// XFS. EIO must be the first.
var (
	sectorErrors = []error{
		syscall.EIO, syscall.ENODATA, syscall.EILSEQ, syscall.EREMOTEIO, syscall.ETIMEDOUT,
		syscall.ETIME, syscall.EBADMSG, syscall.EUCLEAN,
	}
	outageErrors = []error{syscall.ENOLINK, syscall.EBADE, syscall.ENODEV}
)
