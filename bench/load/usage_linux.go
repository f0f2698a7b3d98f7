package load

import (
	"errors"
	"fmt"
	"os"

	"github.com/prometheus/procfs"
)

// UsageOf returns the usage of a running process.
func UsageOf(pid int) (Usage, error) {
	p, err := procfs.NewProc(pid)
	if err != nil {
		return Usage{}, err
	}
	cpu, _ := processCPU(pid)
	io, ioErr := p.IO()
	status, err := p.NewStatus()
	u := Usage{CPU: cpu, IO: int64(io.RChar + io.WChar), Peak: int64(status.VmHWM)}
	return u, errors.Join(ioErr, err)
}

// ResetPeak lowers a process's [Usage.Peak] to its present resident size.
func ResetPeak(pid int) error {
	const resetPeak = "5" // see proc_pid_clear_refs(5)
	return os.WriteFile(fmt.Sprintf("/proc/%d/clear_refs", pid), []byte(resetPeak), 0)
}
