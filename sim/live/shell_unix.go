//go:build unix

package live

import (
	"context"
	"os/exec"
	"syscall"
)

// shellCommand gives the shell a process group of its own. Ctrl-C in a terminal then does not reach
// it or a server that it has started, and the end of ctx kills its children too.
func shellCommand(ctx context.Context, command string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, "/bin/sh", "-c", command)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	return cmd
}
