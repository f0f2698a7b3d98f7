package floor

import (
	"os"
	"syscall"
)

// fdatasync syncs the data of a file, like Narad's ingress WAL. It does not use f.Fd, which would
// switch the file to blocking mode for good.
func fdatasync(f *os.File) error {
	raw, err := f.SyscallConn()
	if err != nil {
		return err
	}
	var failed error
	err = raw.Control(func(fd uintptr) {
		for {
			if failed = syscall.Fdatasync(int(fd)); failed != syscall.EINTR {
				return
			}
		}
	})
	if err != nil {
		return err
	}
	return failed
}
