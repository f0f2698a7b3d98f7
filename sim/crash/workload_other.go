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

func supervise(context.Context, *exec.Cmd, func() error, time.Duration, *tail) (string, error) {
	return "", errNotLinux
}

func defaultScratch() string { return os.TempDir() }
