//go:build linux

package crash

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"narad/internal/testutil/testsize"
)

// programs are workloads that the shell cannot express. The test binary runs them as "$SELF NAME".
var programs = map[string]func(){
	"buffered": func() { writeNew(0) },
	"dsync":    func() { writeNew(unix.O_DSYNC) },
	"osync":    func() { writeNew(unix.O_SYNC) },
	"direct":   func() { writeNew(unix.O_DIRECT | unix.O_DSYNC) },
	"mmap":     func() { mapNew(func([]byte) {}) },
	"msync":    func() { mapNew(func(m []byte) { must(0, unix.Msync(m, unix.MS_SYNC)) }) },
	"mmapsync": func() { mapNew(func([]byte) { unix.Sync() }) },
	"unlinked": func() {
		f := must(os.Create("t"))
		must(0, errors.Join(os.Remove("t"), f.Chmod(0o600), f.Truncate(9), f.Sync()))
	},
	// A crash test whose workload starts $DAEMON and hangs.
	"victim": func() {
		must(Run(context.Background(), Config{Scratch: os.Getenv("SCRATCH"), Workload: os.Getenv("DAEMON") + "; sleep 600", Check: "true"}))
	},
	// Four writers append to their own files. Writer w omits the fsync if $LAZY is w.
	"writers": func() {
		var wg sync.WaitGroup
		for w := range 4 {
			wg.Go(func() {
				f := must(os.OpenFile(fmt.Sprint("log", w), os.O_WRONLY|os.O_APPEND, 0))
				for i := range 3 {
					must(fmt.Fprintf(f, "%d-%d\n", w, i))
					if os.Getenv("LAZY") != fmt.Sprint(w) {
						must(0, f.Sync())
					}
					fmt.Printf("ack %d-%d\n", w, i)
				}
			})
		}
		wg.Wait()
	},
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func writeNew(flags int) {
	aligned := must(unix.Mmap(-1, 0, 4096, unix.PROT_WRITE|unix.PROT_READ, unix.MAP_ANON|unix.MAP_PRIVATE))
	copy(aligned, "new\n")
	must(must(os.OpenFile("f", os.O_WRONLY|flags, 0)).Write(aligned))
	fmt.Println("ack")
}

func mapNew(sync func([]byte)) {
	m := must(unix.Mmap(must(unix.Open("f", unix.O_RDWR, 0)), 0, 4, unix.PROT_WRITE|unix.PROT_READ, unix.MAP_SHARED))
	copy(m, "new\n")
	sync(m)
	fmt.Println("ack")
}

func TestMain(m *testing.M) {
	if len(os.Args) == 2 && programs[os.Args[1]] != nil {
		programs[os.Args[1]]()
		return
	}
	os.Setenv("SELF", must(os.Executable()))
	m.Run()
}

// run is Run without time limits. It checks that nothing is left behind.
func run(ctx context.Context, t *testing.T, c Config) (*Result, error) {
	t.Helper()
	c.Scratch, c.Out, c.Budget = t.TempDir(), t.TempDir(), time.Hour
	if c.CheckTimeout == 0 {
		c.CheckTimeout = time.Hour
	}
	r, err := Run(ctx, c)
	if errors.Is(err, ErrNoFUSE) {
		t.Skip("this machine mounts no FUSE file system:", err)
	}
	require.NotContains(t, string(must(os.ReadFile("/proc/mounts"))), c.Scratch)
	require.Empty(t, must(os.ReadDir(c.Scratch)))
	return r, err
}

const (
	oldFile = "echo old >f"
	// oldOrNew requires the new contents after an ack.
	oldOrNew = "if read ack; then grep -qax new f; else grep -qax -e old -e new f; fi"
	allAcked = `while read _ line; do grep -qax "$line" log* || exit 1; done`
)

func TestVerdicts(t *testing.T) {
	const (
		header    = "printf %01024d 0 >f"
		overwrite = "printf %01024d 0 | tr 0 1 | dd of=f bs=1024 iflag=fullblock conv=notrunc,fsync"
		untorn    = "! grep -q -e 01 -e 10 f"
		logs      = "touch log0 log1 log2 log3"
	)
	fsync, full := []Fault{FailedSync}, []Fault{FullDisk}
	for i, tt := range []struct {
		name                   string
		setup, workload, check string // default: oldFile and oldOrNew
		model                  Model
		faults                 []Fault
		kind                   Kind   // of the only failure; "" for none
		says                   string // in its description
	}{
		{name: "atomic replace", workload: "echo new >t; sync t; mv t f; sync .; echo ack"},
		{name: "rename without fsync", workload: "echo new >t; mv t f; sync .",
			kind: MissingSync, says: "t was renamed to f before its contents were synced"},
		{name: "rename without fsync on ext4", workload: "echo new >t; mv t f; sync .", model: Ext4,
			kind: MissingSync, says: "fsync of t before the rename"},
		{name: "no directory sync", workload: "echo new >t; sync t; mv t f; echo ack",
			kind: MissingDirSync, says: "fsync of the top directory after the rename of t to f"},
		{name: "truncate and rewrite", workload: "echo new >f; sync f", kind: NotAtomic, says: "truncate f"},
		{name: "ack before the write", workload: "echo ack; echo new >t; sync t; mv t f; sync .",
			kind: NotAtomic, says: "printed before its data was written"},
		{name: "header in place", setup: header, workload: overwrite, check: untorn,
			kind: TornWrite, says: "f was overwritten in place"},
		{name: "append on ext4", setup: "touch f", workload: "printf %09000d 0 >>f; sync f", model: Ext4,
			check: "case $(wc -c <f) in 0|9000) ;; *) exit 1; esac", kind: TornWrite, says: "an append to f"},
		{name: "append across a page", setup: "printf %04090d 1 >f", workload: "printf %020d 1 >>f; sync f",
			check: "! grep -qaP '\\x00' f", kind: TornWrite, says: "an append to f"},
		{name: "two files out of order", workload: "echo 1 >>a; echo 1 >>b", setup: "touch a b",
			check: "! grep -q 1 b || grep -q 1 a", kind: MissingSync, says: "fsync of a before the write to b"},
		{name: "unsynced parent", workload: "mkdir -p a/b; echo 1 >a/b/f; sync a/b/f a/b .; echo ack",
			check: "! read ack || test -s a/b/f", kind: MissingDirSync, says: "fsync of directory a "},
		{name: "unsynced parent on ext4", workload: "mkdir -p a/b; echo 1 >a/b/f; sync a/b/f; echo ack",
			check: "! read ack || test -s a/b/f", model: Ext4},
		{name: "rename across directories", workload: "mkdir d; echo new >d/t; sync d/t; mv d/t f; sync .; echo ack"},
		{name: "hard link", workload: "echo 1 >t; sync t; ln t g; rm t; sync .; echo ack", check: "! read ack || grep -q 1 g"},
		{name: "hard link without fsync", workload: "echo 1 >t; ln t g; sync .", check: "! test -e g || grep -q 1 g",
			kind: MissingSync, says: "t was linked as g"},
		{name: "fsync through another link", setup: oldFile + "; ln f g", workload: "echo new 1<>f; sync g; echo ack",
			check: "test f -ef g && { " + oldOrNew + "; }"},
		{name: "symbolic link", setup: "echo old >a; ln -s a f", workload: "echo new >b; sync b; ln -s b t; mv -T t f",
			kind: MissingDirSync, says: "the creation of b"},
		{name: "absolute symbolic link", setup: "mkdir d; echo old >a; ln -s $CRASH_DIR/a d/l; ln -s $PWD/d/l f",
			workload: "echo new >t; sync t; mv t a; sync .; echo ack"},
		{name: "unusual names", workload: `d=$(printf 'a\\\377'); mkdir "$d"; echo new >"$d/t"; sync; mv "$d/t" f`,
			check: "true"},
		{name: "removed while open", workload: "$SELF unlinked"},
		{name: "chmod after rename", workload: "echo 1 >t; sync t; mv t g; sync .; chmod +x g",
			check: "! test -e g || test -x g", kind: NotAtomic, says: "rename t to g"},
		{name: "buffered write", workload: "$SELF buffered", kind: MissingSync, says: "fsync of f before the ack"},
		{name: "O_DSYNC", workload: "$SELF dsync"},
		{name: "O_SYNC", workload: "$SELF osync"},
		{name: "O_DIRECT", workload: "$SELF direct"},
		{name: "msync", workload: "$SELF msync"},
		{name: "no msync", workload: "$SELF mmap", kind: NotAtomic, says: "msync"},
		{name: "concurrent writers", setup: logs, workload: "$SELF writers", check: allAcked},
		{name: "one lazy writer", setup: logs, workload: "LAZY=2 $SELF writers", check: allAcked,
			kind: MissingSync, says: "fsync of log2"},
		{name: "fsync error handled", workload: "echo new 1<>f; sync f && echo ack", faults: fsync},
		{name: "fsync retried", workload: "echo new 1<>f; sync f || sync f; echo ack", faults: fsync,
			kind: IgnoredError, says: "the fsync of f failed with EIO"},
		{name: "full disk handled", workload: "echo new >t && sync t && mv t f && sync . && echo ack", faults: full},
		{name: "full disk ignored", workload: "echo new >t; sync t; mv t f; sync .", faults: full,
			kind: IgnoredError, says: "  write to t fails with ENOSPC"},
		{name: "fault is not the cause", workload: "echo new >g; sync g; echo new >f", faults: fsync,
			check: "test -s f", kind: NotAtomic, says: "truncate f"},
	} {
		if i%testsize.Pick(3, 1) != 0 {
			continue
		}
		t.Run(tt.name, func(t *testing.T) {
			c := Config{Setup: oldFile, Workload: tt.workload, Check: oldOrNew, Model: tt.model, Faults: tt.faults}
			if tt.setup != "" {
				c.Setup = tt.setup
			}
			if tt.check != "" {
				c.Check = tt.check
			}
			c.MaxStates = testsize.Pick(30, 60, 500)
			r, err := run(t.Context(), t, c)
			require.NoError(t, err)
			var text bytes.Buffer
			for i, f := range r.Failures {
				f.Write(&text, i+1)
			}
			if tt.kind == "" {
				require.Zero(t, r.FailingStates, "%s", &text)
				return
			}
			require.Len(t, r.Failures, 1, "%s", &text)
			f := r.Failures[0]
			require.Equal(t, tt.kind, f.Kind, "%s", &text)
			require.Contains(t, text.String(), tt.says)
			again, err := Replay(t.Context(), Config{CheckTimeout: time.Hour}, filepath.Dir(f.State))
			require.NoError(t, err)
			require.Equal(t, f.Status, again.Status)
		})
	}
}

func TestSyncSystemCallIsRecorded(t *testing.T) {
	for _, workload := range []string{"echo new >t; sync; mv t f; sync -f .; echo ack", "$SELF mmapsync"} {
		r, err := run(t.Context(), t, Config{Setup: oldFile, Workload: workload, Check: oldOrNew})
		require.NoError(t, err)
		if len(r.Notes) > 0 {
			t.Skip("this machine has no seccomp notifications:", r.Notes)
		}
		require.Zero(t, r.FailingStates, workload)
	}
}

// daemon returns a command that leaves a process running by way of launcher, and a function that
// reports whether all such processes have ended. They share a lock.
func daemon(t *testing.T, launcher string) (command string, ended func() bool) {
	for _, tool := range []string{"flock", "setsid", "timeout"} {
		if _, err := exec.LookPath(tool); err != nil {
			t.Skip(err)
		}
	}
	lock := must(os.Create(filepath.Join(t.TempDir(), "lock")))
	t.Cleanup(func() { lock.Close() })
	command = fmt.Sprintf(`exec 9<%s; flock -s 9; { %s sh -c 'echo; exec sleep 600' 2>&- & } | read _`,
		shellQuote(lock.Name()), launcher)
	return command, func() bool {
		defer unix.Flock(int(lock.Fd()), unix.LOCK_UN)
		return unix.Flock(int(lock.Fd()), unix.LOCK_EX|unix.LOCK_NB) == nil
	}
}

func eventually(t *testing.T, condition func() bool, what string) {
	t.Helper()
	require.Eventually(t, condition, time.Minute, 5*time.Millisecond, what)
}

func TestDaemonsAreKilled(t *testing.T) {
	for _, launcher := range []string{"", "cd /; env -i timeout 600", "cd /; setsid", "env -i setsid"} {
		command, ended := daemon(t, launcher)
		r, err := run(t.Context(), t, Config{Workload: "touch f; " + command, Check: command})
		require.NoError(t, err)
		eventually(t, ended, launcher)
		require.Contains(t, r.Notes[0], "the workload left processes running")
	}
}

// A process has no environment to read while it is in execve.
func TestDaemonIsRecognizedDuringExec(t *testing.T) {
	const again = `exec sh -c "$0" "$0"`
	cmd := exec.Command("sh", "-c", again, again)
	cmd.Env, cmd.SysProcAttr = append(os.Environ(), "CRASH_DIR=/nowhere"), &unix.SysProcAttr{Setsid: true}
	require.NoError(t, cmd.Start())
	defer cmd.Wait()
	defer cmd.Process.Kill()
	for range 500 {
		require.True(t, startedBy(fmt.Sprint("/proc/", cmd.Process.Pid), -1, "/nowhere"))
	}
}

func TestKillLeavesNothingBehind(t *testing.T) {
	_, err := run(t.Context(), t, Config{Workload: "touch f", Check: "true"}) // skips without FUSE
	require.NoError(t, err)
	command, ended := daemon(t, "setsid")
	scratch, started := t.TempDir(), filepath.Join(t.TempDir(), "started")
	cmd := exec.Command(os.Getenv("SELF"), "victim")
	cmd.Env = append(os.Environ(), "SCRATCH="+scratch, "DAEMON="+command+"; : >"+started)
	require.NoError(t, cmd.Start())
	defer cmd.Wait()
	defer cmd.Process.Kill()
	eventually(t, func() bool { return unix.Access(started, unix.F_OK) == nil }, "start")
	require.NoError(t, cmd.Process.Kill())
	eventually(t, ended, "processes")
	eventually(t, func() bool { return len(must(os.ReadDir(scratch))) == 0 }, "mount and files")
}

// The last state equals what the same commands leave on a real file system.
func TestRecordingMatchesRealFiles(t *testing.T) {
	const workload = `set -e
		mkdir -p a/b/c; seq 300000 >a/b/c/large; cp a/b/c/large copy; mv a/b a/moved
		ln copy a/link; echo more >>a/link; ln -s a/link symlink; chmod 400 copy
		echo far | dd of=sparse bs=1 seek=30000000 status=none; truncate -s 5 a/moved/c/large
		truncate -s 70000 a/moved/c/large; fallocate -l 9000 allocated
		seq 9000 >holes; fallocate -p -o 100 -l 10000 holes; fallocate -n -l 90000 holes
		exec 3>removed; rm removed; echo still open >&3
		mkfifo fifo; mv fifo pipe; rm pipe; mkdir gone; rmdir gone; echo 1 >again; echo 2 >again
		sync -f .; echo ack`
	const list = `{ find . -mindepth 1 ! -type d -printf '%p %y %n %m %s %l\n' | sort
		find . -mindepth 1 -type d | sort; find . -type f | sort | xargs cksum; }`
	cmd := exec.Command("/bin/sh", "-c", "{ "+workload+"; } >/dev/null; "+list)
	cmd.Dir = t.TempDir()
	want, err := cmd.Output()
	if err != nil {
		t.Skip("this machine lacks GNU tools or holes in files:", err)
	}
	t.Setenv("WANT", strings.TrimSpace(string(want)))
	r, err := run(t.Context(), t, Config{
		Workload: workload, MaxStates: 10,
		Check: `! read ack || { test "$(` + list + `)" = "$WANT" && test $(du -k sparse | cut -f1) -lt 9000; }`,
	})
	require.NoError(t, err)
	require.Zero(t, r.FailingStates)
}

func TestEachStateIsCheckedOnce(t *testing.T) {
	log := filepath.Join(t.TempDir(), "log")
	r, err := run(t.Context(), t, Config{
		Workload: "echo 1 >a; echo ack; echo 2 >b; mv b a; sync a",
		Check:    `echo "$(cat) $(cksum * 2>/dev/null | xargs)" >>` + log,
	})
	require.NoError(t, err)
	require.Equal(t, Exhausted, r.Stopped)
	lines := slices.Sorted(strings.Lines(string(must(os.ReadFile(log)))))
	require.Len(t, lines, r.States)
	require.Len(t, slices.Compact(lines), r.States)
}

// A short search of a long workload must not be spent on losing whole writes.
func TestTornWritesAreTriedEarly(t *testing.T) {
	r, err := run(t.Context(), t, Config{
		Setup:    "touch f",
		Workload: "for i in $(seq 100); do printf %01024d 1 >>f; sync f; done",
		Check:    `! grep -qaP '\x00[01]' f`, MaxStates: 60, MaxFailures: 1,
	})
	require.NoError(t, err)
	require.Len(t, r.Failures, 1)
}

func TestNoVerdict(t *testing.T) {
	const short = 200 * time.Millisecond
	for want, c := range map[string]Config{
		"the workload failed (exit status 3):\n    broken": {Workload: "echo broken; exit 3", Check: "true"},
		"the setup failed":               {Setup: "false", Workload: oldFile, Check: "true"},
		"the workload was still running": {Workload: "exec 3>f; sleep 600", Check: "true", WorkloadTimeout: short},
		"Note: sockets, FIFOs":           {Workload: "mkfifo p; false", Check: "true"},
		"changed no file":                {Workload: "true", Check: "true"},
		"without any power loss":         {Workload: oldFile, Check: "false"},
		"before the workload":            {Workload: oldFile, Check: "test -e f"},
		"the check was still running":    {Workload: oldFile, Check: "sleep 600", CheckTimeout: short},
	} {
		_, err := run(t.Context(), t, c)
		require.ErrorContains(t, err, want)
	}
}

func TestInterruptedRecording(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	started := filepath.Join(t.TempDir(), "started")
	go func() {
		for _, err := os.Stat(started); err != nil && ctx.Err() == nil; _, err = os.Stat(started) {
			time.Sleep(time.Millisecond)
		}
		cancel()
	}()
	r, err := run(ctx, t, Config{Workload: "exec 3>f; sleep 600 & touch " + started + "; wait", Check: "true"})
	require.NoError(t, err)
	require.Equal(t, Interrupted, r.Stopped)
}

func TestFailureMustRecur(t *testing.T) {
	once := filepath.Join(t.TempDir(), "once")
	r, err := run(t.Context(), t, Config{Workload: oldFile, Check: "test -s f || ! test -e f || ! mkdir " + once})
	require.NoError(t, err)
	require.Empty(t, r.Failures)
	require.Contains(t, strings.Join(r.Notes, "\n"), "passed when repeated")
}

func TestAnchor(t *testing.T) {
	origin := t.TempDir()
	for name, mode := range map[string]os.FileMode{"app": 0o755, "load.sql": 0o644, "test.db": 0o644} {
		require.NoError(t, os.WriteFile(filepath.Join(origin, name), nil, mode))
	}
	for _, want := range []string{ // @ marks an anchored word
		"@./app load", "X=1 @'./app' ./test.db", "sqlite3 ./test.db <@load.sql", "app ./other",
		"rm ./app load.sql; @./app >load.sql", "grep 'a ./app b' f",
	} {
		got := anchor(strings.ReplaceAll(want, "@", ""), origin)
		require.Equal(t, want, strings.ReplaceAll(got, `"$CRASH_ORIGIN"/`, "@"))
	}
}

func TestSQLite(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	if _, err := exec.LookPath("sqlite3"); err != nil {
		t.Skip("sqlite3 is not installed")
	}
	for settings, safe := range map[string]bool{"DELETE EXTRA": true, "WAL FULL": true, "DELETE OFF": false} {
		r, err := run(t.Context(), t, Config{
			Origin: "../../docs/examples/crash", Workload: "./sqlite.sh load " + settings, Check: "./sqlite.sh verify",
			MaxStates: testsize.Pick(0, 100, 500), MaxFailures: 1,
		})
		require.NoError(t, err)
		require.Equal(t, safe, len(r.Failures) == 0, settings)
	}
}
