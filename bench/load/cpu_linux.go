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
	all, _ := procfs.AllProcs()
	children := map[int][]int{}
	exited := map[int]time.Duration{} // CPU time of the children that a process has waited for
	for _, p := range all {
		if s, err := p.Stat(); err == nil {
			children[s.PPID] = append(children[s.PPID], s.PID)
			exited[s.PID] = time.Duration(s.CUTime+s.CSTime) * tick
		}
	}
	for todo := slices.Clone(pids); len(todo) > 0; todo = todo[1:] {
		own, _ := processCPU(todo[0])
		sum += own + exited[todo[0]]
		todo = append(todo, children[todo[0]]...)
	}
	return sum
}

// OwnCPU returns the CPU time of this process.
func OwnCPU() time.Duration {
	var u unix.Rusage
	if unix.Getrusage(unix.RUSAGE_SELF, &u) != nil {
		return 0
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}
