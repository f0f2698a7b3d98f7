package main

import (
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"strconv"
	"strings"
	"syscall"

	"github.com/spf13/cobra"

	"narad/bench/volume"
)

// offerVolume gives c the flags that replace the disk with a modelled one.
func (a *app) offerVolume(c *cobra.Command) *cobra.Command {
	f := c.Flags()
	f.BoolVar(&a.modelled, "volume", false,
		"measure on a modelled cloud volume in memory, instead of the disk; needs Linux and root")
	f.DurationVar(&a.model.Latency, "volume-latency", volume.Default.Latency,
		"time per read or write; implies --volume")
	f.IntVar(&a.model.IOPS, "volume-iops", volume.Default.IOPS,
		"reads and writes per second; implies --volume")
	c.PreRunE = func(*cobra.Command, []string) error {
		a.modelled = a.modelled || f.Changed("volume-latency") || f.Changed("volume-iops")
		return a.model.Validate()
	}
	return c
}

// volumeCommand serves a volume until its input ends, so it cleans up however its parent exits.
func (a *app) volumeCommand() *cobra.Command {
	return a.offerVolume(&cobra.Command{
		Use: "volume", Hidden: true, Args: cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			signal.Ignore(syscall.SIGPIPE)
			return volume.Serve(a.dir, a.model, func() {
				fmt.Fprintln(a.stdout)
				_, _ = io.Copy(io.Discard, os.Stdin) // an error ends the input too
			})
		},
	})
}

// mountVolume mounts the modelled volume on dir, through a copy of this binary.
func (a *app) mountVolume(dir string) (unmount func(), err error) {
	child := exec.Command(executable(), "volume", "--dir", dir,
		"--volume-latency", a.model.Latency.String(), "--volume-iops", strconv.Itoa(a.model.IOPS))
	child.SysProcAttr = volume.ProcAttr()
	var complaint strings.Builder
	child.Stderr = &complaint
	in, inErr := child.StdinPipe()
	out, outErr := child.StdoutPipe()
	if err := errors.Join(inErr, outErr, child.Start()); err != nil {
		return nil, err
	}
	if _, err := out.Read(make([]byte, 1)); err != nil {
		_ = child.Wait() // the complaint says more
		return nil, fmt.Errorf("--volume: %s", strings.TrimSpace(strings.TrimPrefix(complaint.String(), "narad-bench:")))
	}
	// The child cannot exit while an interrupted benchmark has files open, so nothing waits for it.
	return func() { in.Close() }, nil
}

// executable returns the path of this binary.
func executable() string {
	if self, err := os.Executable(); err == nil {
		return self
	}
	return os.Args[0]
}
