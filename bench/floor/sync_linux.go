package floor

import (
	"os"
	"syscall"
)

// fdatasync syncs a file's data, as Narad's WAL does. It avoids f.Fd, which would permanently
// switch the file to blocking mode.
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
