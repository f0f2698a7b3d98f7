package main

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"strings"
	"syscall"
)

// envNotifySocket is where systemd waits to hear that a unit of Type=notify has started.
const envNotifySocket = "NOTIFY_SOCKET"

func underSystemd() bool { return os.Getenv(envNotifySocket) != "" }

// notifySystemd sends a line of the sd_notify protocol, if the process runs under systemd. An error
// needs no handling, since systemd then fails the start by its timeout.
func notifySystemd(line string) {
	if !underSystemd() {
		return
	}
	if c, err := net.Dial("unixgram", os.Getenv(envNotifySocket)); err == nil {
		_, _ = c.Write([]byte(strings.ReplaceAll(line, "\n", " ")))
		c.Close()
	}
}

// checkWritable returns an error if the unit may not write to its data directory, or create it.
// Other failures, such as a full disk, are left to the server.
func checkWritable(dataDir string) error {
	for dir := dataDir; ; dir = filepath.Dir(dir) {
		probe, err := os.CreateTemp(dir, ".probe-*")
		switch {
		case err == nil:
			return errors.Join(probe.Close(), os.Remove(probe.Name()))
		case errors.Is(err, fs.ErrPermission), errors.Is(err, syscall.EROFS):
			return fmt.Errorf("cannot write to the data directory %s: %w; it must belong to the unit's user, "+
				"and be in its ReadWritePaths= unless it is below /var/lib/narad", dataDir, cause(err))
		case !errors.Is(err, fs.ErrNotExist) || dir == filepath.Dir(dir):
			return nil
		}
	}
}
