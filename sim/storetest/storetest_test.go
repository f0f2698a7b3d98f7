package storetest_test

import (
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"regexp"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/env"
	"narad/env/vfs"
	"narad/internal/testutil/testsize"
	"narad/sim"
	"narad/sim/storetest"
)

// outer stands in for the test that calls Run.
type outer struct {
	testing.TB
	report string
	failed bool
}

func (o *outer) Helper()           {}
func (o *outer) Name() string      { return "TestStore/it's (1)" }
func (o *outer) Failed() bool      { return o.failed }
func (o *outer) Log(args ...any)   { o.report += fmt.Sprint(args...) }
func (o *outer) Error(args ...any) { o.failed = true; o.Log(args...) }
func (o *outer) Fatal(args ...any) { o.Error(args...); runtime.Goexit() }

func (o *outer) run(options storetest.Options, body func(*storetest.T)) *outer {
	var done sync.WaitGroup
	done.Go(func() { storetest.Run(o, options, body) })
	done.Wait()
	return o
}

func run(body func(*storetest.T)) *outer {
	return new(outer).run(storetest.Options{Seeds: 100}, body)
}

// counter returns the test of a store that keeps a number in a file with save.
func counter(save func(t *storetest.T, e *env.Env, dir vfs.Dir, b []byte) error) func(*storetest.T) {
	return func(t *storetest.T) {
		confirmed := 0
		t.CrashLoop(func(e *env.Env) {
			dir, err := e.FS().OpenRoot("/", false)
			require.NoError(t, err)
			defer func() { require.NoError(t, dir.Close()) }() // it fails in every crash
			b, err := vfs.ReadFile(dir, "n", 1<<20)
			if !errors.Is(err, fs.ErrNotExist) {
				require.NoError(t, err)
			}
			require.GreaterOrEqual(t, len(b), confirmed)
			for t.More() {
				if save(t, e, dir, []byte(strings.Repeat("x", confirmed+1))) != nil {
					return
				}
				confirmed++
				t.Log("saved", confirmed)
			}
		})
	}
}

func safe(_ *storetest.T, _ *env.Env, dir vfs.Dir, b []byte) error {
	return vfs.ReplaceFile(dir, "n", b)
}

// safeBut calls do before each safe save.
func safeBut(do func(t *storetest.T, e *env.Env, dir vfs.Dir)) func(*storetest.T) {
	return counter(func(t *storetest.T, e *env.Env, dir vfs.Dir, b []byte) error {
		do(t, e, dir)
		return safe(t, e, dir, b)
	})
}

func renameUnsynced(_ *storetest.T, _ *env.Env, dir vfs.Dir, b []byte) error {
	f, err := dir.Create(fmt.Sprint("new", len(b)))
	if err != nil {
		return err
	}
	_, err = f.WriteAt(b, 0)
	return errors.Join(err, dir.Rename(fmt.Sprint("new", len(b)), "n"), dir.Sync())
}

func TestSafeStorePasses(t *testing.T) {
	o := run(counter(safe))
	require.False(t, o.failed, o.report)
	require.Regexp(t, `^100 seeds pass, with \d{4} operations, \d\d+ power losses and \d\d+ process`, o.report)
}

func TestFailureIsShrunkAndReplayed(t *testing.T) {
	o := run(counter(renameUnsynced))
	require.True(t, o.failed)
	const story = `
boot 1
  create new1
  write new1, 1 bytes at offset 0
  rename a file to n
  sync the directory .
  > saved 1
  -- power loss --
     n has 0 bytes and not 1: it was not synced
boot 2

storetest_test.go:`
	require.Contains(t, o.report, story)
	require.Contains(t, o.report, `go test -run '^TestStore$/^it\x27s \(1\)$' -storetest.replay=`)
	require.Equal(t, o.report, run(counter(renameUnsynced)).report)

	setFlag(t, "storetest.replay", regexp.MustCompile(`replay=(.*)`).FindStringSubmatch(o.report)[1])
	runs := 0
	replayed := run(func(t *storetest.T) { runs++; counter(renameUnsynced)(t) })
	require.True(t, replayed.failed)
	require.Contains(t, replayed.report, story)
	require.Equal(t, 1, runs)
	require.Contains(t, run(counter(safe)).report, "the replay passes")

	for _, bad := range []string{"0", "-1", "s", "s!", "sAQ", "s_w"} {
		setFlag(t, "storetest.replay", bad)
		require.Contains(t, run(counter(safe)).report, "expected a seed", bad)
	}
}

func TestStoryShowsThatASyncBeganEarlier(t *testing.T) {
	o := run(func(t *storetest.T) {
		t.CrashLoop(func(e *env.Env) {
			dir, _ := e.FS().OpenRoot("/", false)
			overlaps := false
			e.AfterFunc(time.Microsecond, func() { t.Log("meanwhile"); overlaps = true })
			if !overlaps && dir.Sync() == nil && overlaps {
				t.FailNow()
			}
		})
	})
	require.Contains(t, o.report, "> meanwhile\n  sync the directory ., begun before the last line\n")
}

func setFlag(t *testing.T, name, value string) {
	old := flag.Lookup(name).Value.String()
	require.NoError(t, flag.Set(name, value))
	t.Cleanup(func() { flag.Set(name, old) })
}

func TestSeedsFlagOverridesTheOption(t *testing.T) {
	setFlag(t, "storetest.seeds", "7")
	require.Contains(t, run(counter(safe)).report, "7 seeds pass")
}

func TestDiskFaultsReachTheStore(t *testing.T) {
	options := storetest.Options{Machine: sim.MachineConfig{Faults: sim.FaultPlan{WriteEIO: 50_000}}, Seeds: 100}
	o := new(outer).run(options, counter(safe))
	require.False(t, o.failed, o.report)

	o = new(outer).run(options, counter(func(t *storetest.T, e *env.Env, dir vfs.Dir, b []byte) error {
		_ = safe(t, e, dir, b)
		return nil
	}))
	require.Contains(t, o.report, "fault: EIO on write")
	require.Contains(t, o.report, "write n.tmp fails")
}

func TestMistakesAreNamed(t *testing.T) {
	type T = storetest.T
	calls := 0
	for name, c := range map[string]struct {
		body func(*T)
		want []string
	}{
		"panic": {
			safeBut(func(*T, *env.Env, vfs.Dir) { _ = []int{}[calls] }),
			[]string{"panic: runtime error: index out of range", "storetest_test.go:", "replay=s"},
		},
		"goroutine": {
			safeBut(func(_ *T, _ *env.Env, dir vfs.Dir) {
				var synced sync.WaitGroup
				synced.Go(func() { dir.Sync() })
				synced.Wait()
			}),
			[]string{"Start tasks with Env.Go", "narad-sim crash", "storetest_test.go:", "replay=1"},
		},
		"real time": {
			safeBut(func(_ *T, _ *env.Env, dir vfs.Dir) {
				vfs.ReplaceFile(dir, "stamp", fmt.Append(nil, time.Now().UnixNano()))
			}),
			[]string{"is not deterministic", "write stamp.tmp", "the same, with other bytes", "time.Now"},
		},
		"real sleep": {
			safeBut(func(*T, *env.Env, vfs.Dir) { time.Sleep(time.Hour) }),
			[]string{"Use Env.Sleep", "storetest_test.go:"},
		},
		"state between runs": {
			func(t *T) { calls++; require.Equal(t, 1, calls); counter(safe)(t) },
			[]string{"is not deterministic", "outlive the body", "One run has failed"},
		},
		"deadlock": {
			safeBut(func(_ *T, e *env.Env, _ vfs.Dir) { e.NewEvent().Wait() }),
			[]string{"Deadlock", "(*Event).Wait", "storetest_test.go:"},
		},
		"recover": {
			counter(func(t *T, e *env.Env, dir vfs.Dir, b []byte) error {
				defer func() { recover() }()
				return safe(t, e, dir, b)
			}),
			[]string{"has gone on after its crash"},
		},
		"nested": {
			safeBut(func(t *T, _ *env.Env, _ vfs.Dir) { t.CrashLoop(nil) }),
			[]string{"from its own program"},
		},
		"no crash": {func(*T) {}, []string{"nothing has crashed"}},
		"another disk": {
			func(t *T) { t.CrashLoop(func(*env.Env) {}) },
			[]string{"never written to the simulated disk"},
		},
		"no recovery": {
			func(t *T) {
				t.CrashLoop(func(e *env.Env) {
					dir, _ := e.FS().OpenRoot("/", false)
					safe(t, e, dir, []byte("x"))
				})
			},
			[]string{"never read a file"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			calls = 0
			o := run(c.body)
			require.True(t, o.failed, o.report)
			for _, want := range c.want {
				require.Contains(t, o.report, want)
			}
		})
	}
}

func TestOuterTIsNamed(t *testing.T) {
	for _, fail := range []func(*outer, ...any){(*outer).Fatal, (*outer).Error} {
		o := new(outer)
		o.run(storetest.Options{}, safeBut(func(*storetest.T, *env.Env, vfs.Dir) { fail(o, "wrong") }))
		require.Contains(t, o.report, "the test's own *testing.T")
	}
}

func TestEndlessRunIsNamed(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	o := new(outer).run(storetest.Options{Ops: 1}, func(t *storetest.T) {
		t.CrashLoop(func(e *env.Env) {
			for {
				e.Sleep(time.Second)
			}
		})
	})
	require.Contains(t, o.report, "never ends")
	require.Contains(t, o.report, "storetest_test.go:")
}

func TestRealWaitIsNamed(t *testing.T) {
	var mu sync.Mutex
	mu.Lock()
	body := func(t *storetest.T) { t.CrashLoop(func(*env.Env) { mu.Lock() }) }
	// On a busy machine, the time may be over before the task has blocked.
	require.Eventually(t, func() bool {
		report := new(outer).run(storetest.Options{Timeout: 50 * time.Millisecond}, body).report
		return regexp.MustCompile(`(?s)of real time.*\(sync.Mutex.Lock.*storetest_test.go:`).MatchString(report)
	}, time.Minute, time.Millisecond)
}
