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

	"narad/sim/faultdisk"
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
	r.trace.dir = mountPoint
	stdout, stopReading, err := r.readOutput(output)
	if err != nil {
		return nil, err
	}
	defer stopReading()
	mount, err := faultdisk.MountObserved(backing, mountPoint, r)
	if err != nil {
		return nil, fmt.Errorf("%w (%s)\nIt needs /dev/fuse, and either root or fusermount3 (package fuse3). "+
			"In Docker, add: --device /dev/fuse --cap-add SYS_ADMIN",
			ErrNoFUSE, strings.TrimSpace(err.Error()))
	}
	run := func(role, script string, timeout time.Duration, mayFail bool) error {
		cmd := c.command(script, mountPoint)
		cmd.Stdout = stdout
		start := func() error { return r.startWatched(cmd, backing, mountPoint) }
		status, survivors, err := supervise(ctx, cmd, start, mountPoint, timeout, output)
		r.mu.Lock()
		defer r.mu.Unlock()
		r.poll()
		if survivors && status == "" {
			r.note("the " + role + " left processes running, which were killed; " +
				"if they had work to do, it must wait for them")
		}
		if err != nil || status == "" || mayFail {
			return err
		}
		hint := originHint
		if strings.HasPrefix(status, stillRunning) {
			hint = "It must exit by itself. If it is slow rather than hung, raise --workload-timeout"
		}
		return fmt.Errorf("the %s %s%s\n%s%s",
			role, status, quoted(output.String()), hint, r.noteLines())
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
func (r *recorder) startWatched(cmd *exec.Cmd, backing, mountPoint string) error {
	watching, err := startTrappingSync(cmd, func() {
		writeBack(backing, mountPoint)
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

// writeBack makes the kernel send the modified pages of all mapped files. It goes file by file,
// because syncfs on a FUSE mount does not wait for them.
func writeBack(backing, mountPoint string) {
	filepath.WalkDir(backing, func(p string, e os.DirEntry, err error) error {
		if err != nil || !e.Type().IsRegular() {
			return nil
		}
		const flags = unix.O_RDONLY | unix.O_CLOEXEC | unix.O_NONBLOCK | unix.O_NOFOLLOW
		if fd, err := unix.Open(mountPoint+p[len(backing):], flags, 0); err == nil {
			unix.SyncFileRange(fd, 0, 0, unix.SYNC_FILE_RANGE_WRITE_AND_WAIT)
			unix.Close(fd)
		}
		return nil
	})
}

// supervise starts cmd, which runs in dir, in a session of its own and waits for it. Then it kills
// the processes that cmd left running, and reports whether there were any. The status is "" if the
// command succeeded, and otherwise says how it failed. Standard error goes to output, as does
// standard output unless it is already set.
func supervise(
	ctx context.Context, cmd *exec.Cmd, start func() error, dir string, timeout time.Duration,
	output *tail,
) (status string, survivors bool, err error) {
	pipe, w, err := os.Pipe()
	if err != nil {
		return "", false, err
	}
	defer pipe.Close()
	cmd.Stderr = w
	if cmd.Stdout == nil {
		cmd.Stdout = w
	}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	err = start()
	w.Close()
	if err != nil {
		return "", false, err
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
	survivors = killSurvivors(cmd.Process.Pid, dir)
	// The pipe stays open only if a process has escaped.
	pipe.SetReadDeadline(time.Now().Add(time.Second))
	<-copied
	switch {
	case err == nil:
	case ctx.Err() != nil:
		return "", survivors, ctx.Err()
	case killed:
		status = fmt.Sprintf("%s after %v and was killed", stillRunning, timeout)
	default:
		status = fmt.Sprintf("failed (%v)", err)
	}
	return status, survivors, nil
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
