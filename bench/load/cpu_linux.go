package load

import (
	"time"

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

// OwnCPU returns the CPU time of this process.
func OwnCPU() time.Duration {
	var u unix.Rusage
	if unix.Getrusage(unix.RUSAGE_SELF, &u) != nil {
		return 0
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}
