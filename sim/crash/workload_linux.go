package crash

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"narad/internal/faultdisk"
)

// record runs the setup and the workload in a new mount below scratch. If a fault is injected, the
// workload is allowed to fail.
func record(ctx context.Context, c *Config, scratch string, inject injection) (*recorder, error) {
	dir, err := os.MkdirTemp(scratch, "record-")
	if err != nil {
		return nil, err
	}
	backing, mountPoint := filepath.Join(dir, "backing"), filepath.Join(dir, "data")
	if err := errors.Join(os.Mkdir(backing, 0o700), os.Mkdir(mountPoint, 0o700)); err != nil {
		return nil, err
	}
	r, output := newRecorder(inject), new(tail)
	stdout, stopReading, err := r.readOutput(output)
	if err != nil {
		return nil, err
	}
	defer stopReading()
	mount, err := faultdisk.MountObserved(backing, mountPoint, r)
	if err != nil {
		return nil, fmt.Errorf("%w (%s)\nIt needs /dev/fuse, and either root or fusermount3 (package fuse3). "+
			"In Docker, add: --device /dev/fuse --cap-add SYS_ADMIN", ErrNoFUSE, strings.TrimSpace(err.Error()))
	}
	run := func(role, script string, timeout time.Duration, mayFail bool) error {
		cmd := c.command(script, mountPoint)
		cmd.Stdout = stdout
		start := func() error { return r.startWatched(cmd, mountPoint) }
		status, err := supervise(ctx, cmd, start, timeout, output)
		r.mu.Lock()
		r.poll()
		r.mu.Unlock()
		if err != nil || status == "" || mayFail {
			return err
		}
		hint := originHint
		if strings.HasPrefix(status, stillRunning) {
			hint = "It must exit by itself. If it is slow rather than hung, raise --workload-timeout"
		}
		return fmt.Errorf("the %s %s%s\n%s", role, status, quoted(output.String()), hint)
	}
	if c.Setup != "" {
		err = run("setup", c.Setup, c.WorkloadTimeout, false)
	}
	if err == nil {
		r.endSetup()
		err = run("workload", c.Workload, cmp.Or(inject.timeout, c.WorkloadTimeout), inject.fault != "")
	}
	err = errors.Join(err, mount.Close())

	r.mu.Lock()
	defer r.mu.Unlock()
	r.poll()
	r.printed([]byte("\n"))
	r.poll = func() {}
	switch {
	case r.err != nil:
		return nil, r.err
	case err != nil:
		return nil, err
	}
	r.err = errors.New("the recording is over") // for processes that outlived the workload
	if err := r.verify(backing); err != nil {
		return nil, err
	}
	return r, removeAll(dir)
}

// readOutput returns a pipe for the workload's standard output, and copies from it to the recorder
// and to output until stop is called.
func (r *recorder) readOutput(output *tail) (w *os.File, stop func(), err error) {
	pipe, w, err := os.Pipe()
	if err != nil {
		return nil, nil, err
	}
	conn, err := pipe.SyscallConn()
	if err != nil {
		return nil, nil, err
	}
	buf := make([]byte, 1<<20) // the largest pipe, so that one read takes all that was printed
	r.poll = func() {
		conn.Control(func(fd uintptr) {
			if n, _ := unix.Read(int(fd), buf); n > 0 {
				output.Write(buf[:n])
				r.printed(buf[:n])
			}
		})
	}
	go conn.Read(func(uintptr) (done bool) { // called whenever there is more, until pipe is closed
		r.mu.Lock()
		defer r.mu.Unlock()
		r.poll()
		return false
	})
	return w, func() { pipe.Close(); w.Close() }, nil
}

// startWatched starts cmd and records its calls to sync and syncfs, which FUSE does not see.
func (r *recorder) startWatched(cmd *exec.Cmd, mountPoint string) error {
	watching, err := startTrappingSync(cmd, func() {
		// Write back mapped pages first, as the call itself would.
		if fd, err := unix.Open(mountPoint, unix.O_RDONLY|unix.O_CLOEXEC, 0); err == nil {
			unix.Syncfs(fd)
			unix.Close(fd)
		}
		r.syncAll()
	})
	if !watching {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.note("sync(2) and syncfs(2) cannot be observed here: a workload that relies on them " +
			"will be reported as not syncing")
	}
	return err
}

// supervise starts cmd in a process group of its own and waits for it, then kills what remains of
// the group. The status is "" if the command succeeded, and otherwise says how it failed. Standard
// error goes to output, as does standard output unless it is already set.
func supervise(
	ctx context.Context, cmd *exec.Cmd, start func() error, timeout time.Duration, output *tail,
) (status string, err error) {
	pipe, w, err := os.Pipe()
	if err != nil {
		return "", err
	}
	defer pipe.Close()
	if cmd.Stderr = w; cmd.Stdout == nil {
		cmd.Stdout = w
	}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	err = start()
	w.Close()
	if err != nil {
		return "", err
	}
	copied := make(chan struct{})
	go func() {
		defer close(copied)
		pipe.WriteTo(output)
	}()
	kill := func() { syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	limited, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	stop := context.AfterFunc(limited, kill)
	err = cmd.Wait()
	killed := !stop()
	kill()
	// The pipe stays open only if a process has left the group.
	pipe.SetReadDeadline(time.Now().Add(time.Second))
	<-copied
	switch {
	case err == nil:
		return "", nil
	case ctx.Err() != nil:
		return "", ctx.Err()
	case killed:
		return fmt.Sprintf("%s after %v and was killed", stillRunning, timeout), nil
	}
	return fmt.Sprintf("failed (%v)", err), nil
}

// defaultScratch prefers memory, where the check's own syncs cost nothing.
func defaultScratch() string {
	const shm, enough = "/dev/shm", 2 << 30
	var fs unix.Statfs_t
	if unix.Statfs(shm, &fs) == nil && fs.Bavail*uint64(fs.Bsize) >= enough &&
		fs.Flags&unix.ST_NOEXEC == 0 && unix.Access(shm, unix.W_OK) == nil {
		return shm
	}
	return os.TempDir()
}
