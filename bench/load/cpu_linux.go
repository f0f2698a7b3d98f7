package load

import (
	"slices"
	"time"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"
)

// processCPU returns a process's CPU time, including exited threads. It reads the process's CPU
// clock, whose ID is derived from the PID as in clock_getcpuclockid(3), because /proc has only 10
// ms resolution.
func processCPU(pid int) (time.Duration, bool) {
	const allThreads = 2 // CPUCLOCK_SCHED for the whole process
	var t unix.Timespec
	if unix.ClockGettime(int32(^pid<<3|allThreads), &t) != nil {
		return 0, false
	}
	return time.Duration(t.Nano()), true
}

// TreeCPU returns the CPU time of the given processes and all their descendants, including those
// that have exited.
func TreeCPU(pids ...int) (sum time.Duration) {
	const tick = 10 * time.Millisecond // USER_HZ is 100 on every architecture that Go supports
	for _, p := range processTree(pids) {
		own, _ := processCPU(p.PID)
		sum += own + time.Duration(p.stat.CUTime+p.stat.CSTime)*tick // the children it has waited for
	}
	return sum
}

type process struct {
	procfs.Proc
	stat procfs.ProcStat
}

// processTree returns those of the given processes that exist, and all their descendants.
func processTree(pids []int) (tree []process) {
	all, _ := procfs.AllProcs()
	children := map[int][]process{}
	for _, p := range all {
		stat, err := p.Stat()
		switch {
		case err != nil: // it has exited
		case slices.Contains(pids, p.PID):
			tree = append(tree, process{p, stat})
		default:
			children[stat.PPID] = append(children[stat.PPID], process{p, stat})
		}
	}
	for i := 0; i < len(tree); i++ {
		tree = append(tree, children[tree[i].PID]...)
	}
	return tree
}

// OwnCPU returns the CPU time of this process.
func OwnCPU() time.Duration {
	var u unix.Rusage
	if unix.Getrusage(unix.RUSAGE_SELF, &u) != nil {
		return 0
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}
