package storetest_test

import (
	"io/fs"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/env"
	"narad/sim/storetest"
)

// TestOSKeepsOnlyWhatIsSynced replaces a file in a new directory, and leaves out each sync in turn.
func TestOSKeepsOnlyWhatIsSynced(t *testing.T) {
	for omitted, loss := range map[string]string{
		"":     "",
		"file": "it was not synced",
		"/d":   "its directory was not synced",
		"/":    "d is gone: its directory was not synced",
	} {
		o := run(func(t *storetest.T) {
			confirmed := 0
			t.CrashLoop(func(e *env.Env) {
				disk := storetest.NewOS(e)
				b, _ := disk.ReadFile("d/n")
				require.GreaterOrEqual(t, strings.Count(string(b), "x"), confirmed)
				for t.More() {
					require.NoError(t, disk.MkdirAll("d", 0o700))
					f, err := disk.CreateTemp("d", "n-*.tmp")
					require.NoError(t, err)
					require.Regexp(t, `^d.n-\d+\.tmp$`, f.Name())
					_, err = f.WriteString(strings.Repeat("x", confirmed+1))
					require.NoError(t, err)
					if omitted != "file" {
						require.NoError(t, f.Sync())
					}
					require.NoError(t, disk.Rename(f.Name(), "/d/n"))
					for _, name := range []string{"/d", "/"} {
						if dir, err := disk.Open(name); name != omitted {
							require.NoError(t, err)
							require.NoError(t, dir.Sync())
						}
					}
					confirmed++
				}
			})
		})
		require.Equal(t, omitted != "", o.failed, o.report)
		require.Contains(t, o.report, loss)
	}
}

func TestOSAppendsOfSeveralTasksAreKept(t *testing.T) {
	o := run(func(t *storetest.T) {
		var confirmed []byte
		t.CrashLoop(func(e *env.Env) {
			disk := storetest.NewOS(e)
			b, _ := disk.ReadFile("log")
			for _, c := range confirmed {
				require.True(t, slices.Contains(b, c), "%d is not in %v", c, b)
			}
			confirmed = nil
			require.NoError(t, disk.WriteFile("log", nil, fs.ModePerm))
			root, err := disk.Open(".")
			require.NoError(t, err)
			require.NoError(t, root.Sync())

			tasks := e.NewGroup()
			for c := byte(1); c < 5 && t.More(); c++ {
				tasks.Go("append", func() {
					f, err := disk.OpenFile("log", os.O_WRONLY|os.O_APPEND|os.O_SYNC, 0)
					require.NoError(t, err)
					defer f.Close()
					_, err = f.Write([]byte{c})
					require.NoError(t, err)
					confirmed = append(confirmed, c)
				})
			}
			tasks.Wait()
		})
	})
	require.False(t, o.failed, o.report)
}
