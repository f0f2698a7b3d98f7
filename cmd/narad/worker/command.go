package worker

import (
	"context"
	"errors"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"time"

	"narad/client"
)

const (
	// rejectStatus is EX_DATAERR of sysexits.h. No interpreter exits with it by accident.
	rejectStatus = 65
	// laterStatus is EX_TEMPFAIL, with which a mail filter asks to be tried again later.
	laterStatus = 75
	// killGrace is the time between SIGTERM and SIGKILL. After the drain, Work waits only 1.5 s for
	// a handler before it releases the job.
	killGrace = time.Second
	// lostLeaseGrace takes its place if the server says that the lease has ended. The worker learns
	// that only at a renewal, so a kill would come too late to keep two runs of a job apart.
	lostLeaseGrace = 5 * time.Second
	// flushGrace is how long processes that a command leaves behind may hold its stderr. One may be
	// a filter that has yet to write the command's last lines.
	flushGrace = 100 * time.Millisecond
	// errorGrace is how long a failed job waits for the end of its response or its stderr. That is
	// copied only as fast as the worker's own is read.
	errorGrace = 5 * time.Second
)

// Command runs a program once for each job.
type Command struct {
	args           []string
	env            []string
	stdout, stderr io.Writer
}

// NewCommand returns a handler that runs args, or an error if it can tell that they cannot be
// started. Commands write to stdout and stderr concurrently; a file as stdout is inherited.
func NewCommand(args []string, stdout, stderr io.Writer) (*Command, error) {
	if err := checkCommand(args); err != nil {
		return nil, err
	}
	env := slices.DeleteFunc(os.Environ(), isWithheld)
	return &Command{args: args, env: env, stdout: stdout, stderr: stderr}, nil
}

// isWithheld reports whether a command must not inherit a variable, given as NAME=VALUE. Whatever
// a job prints can end up in its error, which others may read. So it gets neither the worker's
// login nor the secrets of a server that shares the environment.
func isWithheld(variable string) bool {
	name, _, _ := strings.Cut(strings.ToUpper(variable), "=") // Windows ignores case
	if strings.HasPrefix(name, envPrefix) {                   // the worker may itself be a job
		return true
	}
	words := strings.Split(name, "_")
	isSecret := func(word string) bool { return word == "PASS" || word == "PASSWORD" || word == "SECRET" }
	return name == "NARAD_USER" || words[0] == "NARAD" && slices.ContainsFunc(words, isSecret)
}

func (c *Command) probe(context.Context) error { return checkCommand(c.args) }

func (c *Command) handle(ctx context.Context, m *client.Message) result {
	p, err := c.start(m)
	switch {
	case errors.Is(err, syscall.E2BIG): // the message's own key and headers
		return result{outcome: failed, text: err.Error()}
	case err != nil:
		return result{outcome: notReady, text: err.Error()}
	}

	finished := p.await(ctx)
	p.endGroup()
	if !finished { // its status says only how it takes a signal
		return result{outcome: interrupted, text: p.stderr.String()}
	}
	if p.err != nil {
		select {
		case <-p.copied:
		case <-ctx.Done():
		case <-time.After(errorGrace):
		}
	}
	return c.resultOf(p)
}

// resultOf judges a command that has exited by itself.
func (c *Command) resultOf(p *process) result {
	if p.err == nil {
		return result{outcome: done}
	}
	r := result{outcome: failed, text: describe(p.err.Error(), p.stderr.String())}
	switch state := p.cmd.ProcessState; {
	case state.ExitCode() == rejectStatus:
		r.outcome = rejected
	case state.ExitCode() == laterStatus:
		r.outcome, r.delay = later, defaultDelay
	case state != nil && wasTerminated(state):
		r.outcome = terminated
	case isClosed(c.stdout):
		r.outcome = outputClosed
	default:
		// An interpreter starts even if its script is gone.
		if err := checkCommand(c.args); err != nil {
			return result{outcome: notReady, text: err.Error()}
		}
	}
	return r
}

// process is a running command, which leads a process group.
type process struct {
	cmd    *exec.Cmd
	untie  func() // see tieToWorker
	stderr tail
	copied chan struct{} // closed at the end of stderr
	exited chan struct{}
	err    error // the result of Wait; valid once exited is closed
}

func (c *Command) start(m *client.Message) (*process, error) {
	// With exec's own pipe, Wait would also wait for every process that has inherited it.
	stderr, theirs, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	defer theirs.Close()

	cmd := exec.Command(c.args[0], c.args[1:]...)
	cmd.Env = slices.Concat(c.env, environmentOf(m))
	cmd.Stdout, cmd.Stderr, cmd.SysProcAttr = c.stdout, theirs, ownGroup()
	stdin, err := cmd.StdinPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		stderr.Close()
		return nil, err
	}

	p := &process{
		cmd: cmd, untie: tieToWorker(cmd.Process),
		copied: make(chan struct{}), exited: make(chan struct{}),
	}
	go func() {
		defer stdin.Close()
		_, _ = stdin.Write(m.Payload) // the command need not read it; Wait then ends the write
	}()
	go func() {
		defer close(p.copied)
		defer stderr.Close()
		_, _ = io.Copy(io.MultiWriter(&p.stderr, c.stderr), stderr) // nowhere to report an error
	}()
	go func() {
		defer close(p.exited)
		p.err = cmd.Wait()
	}()
	return p, nil
}

// await waits for the command to exit. If ctx ends first, it ends the command and returns false.
func (p *process) await(ctx context.Context) (finished bool) {
	select {
	case <-p.exited:
		waitAtMost(flushGrace, p.copied)
		return true
	case <-ctx.Done():
	}
	if grace := graceAfter(context.Cause(ctx)); grace > 0 {
		signalGroup(p.cmd.Process, syscall.SIGTERM)
		signalOtherGroups(p.cmd.Process, syscall.SIGTERM)
		waitAtMost(grace, p.exited, p.copied) // a shell exits before its children do
	}
	signalGroup(p.cmd.Process, syscall.SIGKILL) // first, so that it starts no more of the others
	signalOtherGroups(p.cmd.Process, syscall.SIGKILL)
	return false
}

// graceAfter returns how long a command that is stopped for cause may take to clean up.
func graceAfter(cause error) time.Duration {
	if lease, isRunning := errors.AsType[*client.NotRenewedError](cause); isRunning {
		return min(killGrace, time.Until(lease.StopBy)/2) // it must be gone before the lease is
	}
	if errors.Is(cause, client.ErrLeaseLost) {
		return lostLeaseGrace
	}
	return killGrace
}

// endGroup kills whatever is left of the process group.
func (p *process) endGroup() {
	signalGroup(p.cmd.Process, syscall.SIGKILL)
	<-p.exited
	p.untie()
	waitAtMost(flushGrace, p.copied) // a daemon that has left the group may keep it open
}

// waitAtMost waits until all channels are closed. It returns false if d passes first.
func waitAtMost(d time.Duration, channels ...chan struct{}) bool {
	timeout := time.After(d)
	for _, c := range channels {
		select {
		case <-c:
		case <-timeout:
			return false
		}
	}
	return true
}
