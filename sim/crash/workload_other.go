//go:build !linux

package crash

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"time"
)

var errNotLinux = fmt.Errorf("%w: crash testing needs Linux", ErrNoFUSE)

func record(context.Context, *Config, string, injection) (*recorder, error) {
	return nil, errNotLinux
}

func supervise(
	context.Context, *exec.Cmd, func() error, string, time.Duration, *tail,
) (string, bool, error) {
	return "", false, errNotLinux
}

func newScratch(string) (string, func(), error) { return "", nil, errNotLinux }

func defaultScratch() string { return os.TempDir() }
