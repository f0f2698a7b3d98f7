package daemon

import (
	"runtime"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestTuneRuntime(t *testing.T) {
	cpus := runtime.NumCPU()
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(0))
	for name, c := range map[string]struct {
		maxProcs, gogc       string
		procs                int
		wantProcs, wantBytes int
	}{
		"default":          {procs: cpus, wantProcs: cpus + 1, wantBytes: 1 << 20},
		"GOMAXPROCS":       {maxProcs: "set", procs: cpus, wantProcs: cpus, wantBytes: 1 << 20},
		"GOGC":             {gogc: "set", procs: cpus, wantProcs: cpus + 1},
		"already adjusted": {procs: cpus + 1, wantProcs: cpus + 1, wantBytes: 1 << 20},
	} {
		t.Setenv("GOMAXPROCS", c.maxProcs)
		t.Setenv("GOGC", c.gogc)
		runtime.GOMAXPROCS(c.procs)
		require.Equal(t, c.wantBytes, len(tuneRuntime(sharesOf(24<<20))), name)
		require.Equal(t, c.wantProcs, runtime.GOMAXPROCS(0), name)
	}
}
