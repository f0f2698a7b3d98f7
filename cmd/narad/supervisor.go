package main

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"narad/server/config"
	"narad/server/observe/eventlog"
)

// readyPoll is how often the supervisor checks whether the starting nodes are ready.
const readyPoll = 50 * time.Millisecond

// supervisor runs the processes of a development cluster. A node stops when its standard input is
// closed, so none outlives the supervisor, even after kill -9.
type supervisor struct {
	app     *app
	nodes   []*devNode
	running int           // nodes that have not been received from ended
	ended   chan *devNode // has room for all nodes
}

// devNode is the process of one node.
type devNode struct {
	name, url string
	sqsURL    string   // empty without an SQS listener
	args      []string // arguments that run this node on its own
	pid       int
	input     io.Closer // closing it stops the node
	err       error     // result of Wait, once the process has exited
}

// supervise runs all nodes until a signal.
func (r *devRun) supervise(flags *pflag.FlagSet) (err error) {
	a := r.app
	a.log = eventlog.NewOutput(a.stderr, func(to io.Writer, lines uint64) {
		fmt.Fprintf(to, "narad: dropped %d log lines\n", lines)
	})
	a.stderr = a.log
	ctx, stop := a.untilSignal(slog.New(slog.DiscardHandler))
	defer stop()

	s := &supervisor{app: a, ended: make(chan *devNode, r.nodes)}
	defer func() { err = errors.Join(err, s.stopAll()) }()
	scheme := r.scheme(flags)
	for i := 1; i <= r.nodes; i++ {
		n := r.newNode(i, scheme, flags)
		if err := s.start(n); err != nil {
			return fmt.Errorf("cannot start %s: %w", n.name, err)
		}
	}
	if err := s.printNodes(); err != nil {
		return err
	}
	return s.watch(ctx, r.dir)
}

// scheme returns the URL scheme of the nodes. It leaves it to them to report a bad configuration.
func (r *devRun) scheme(flags *pflag.FlagSet) string {
	from := r.developmentMode(flags)
	if r.addSources(flags, &from) != nil {
		return "http"
	}
	c, err := config.Load(from)
	if err != nil {
		return "http"
	}
	return c.HTTP.Scheme()
}

// newNode describes node i, which gets the supervisor's own flags plus --node.
func (r *devRun) newNode(i int, scheme string, flags *pflag.FlagSet) *devNode {
	n := &devNode{name: devName(i), url: scheme + "://" + loopbackAddr(r.portOf(i))}
	if addr := r.sqsAddrOf(i); addr != "" {
		n.sqsURL = scheme + "://" + addr
	}
	n.args = []string{"server", "start", fmt.Sprintf("--node=%d", i)}
	flags.Visit(func(f *pflag.Flag) {
		if f.Name != "node" {
			n.args = append(n.args, fmt.Sprintf("--%s=%s", f.Name, f.Value))
		}
	})
	return n
}

// start starts a node's process, and sends the node to s.ended once it has exited.
func (s *supervisor) start(n *devNode) error {
	program, err := os.Executable()
	if err != nil {
		return err
	}
	cmd := exec.Command(program, append(n.args, "--supervised")...)
	if n.input, err = cmd.StdinPipe(); err != nil {
		return err
	}
	log, err := cmd.StderrPipe()
	if err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}

	n.pid = cmd.Process.Pid
	s.nodes = append(s.nodes, n)
	s.running++
	go func() {
		// Wait closes the pipe, so read it to its end first.
		s.relay(n, bufio.NewReader(log))
		n.err = cmd.Wait()
		s.ended <- n
	}()
	return nil
}

// relay copies a node's log to stderr, prefixing each line with the node's name.
func (s *supervisor) relay(n *devNode, log *bufio.Reader) {
	for {
		line, err := log.ReadString('\n')
		if err != nil {
			return
		}
		fmt.Fprintf(s.app.stderr, "%s | %s", n.name, line)
	}
}

func (s *supervisor) printNodes() error {
	columns := []string{"NODE", "SERVER", "PID"}
	if s.nodes[0].sqsURL != "" {
		columns = append(columns, "SQS")
	}
	t := s.app.table(columns...)
	for _, n := range s.nodes {
		t.row([]any{n.name, n.url, n.pid, n.sqsURL}[:len(columns)]...)
	}
	return t.flush()
}

// watch reports when the cluster becomes ready and when a node exits. If a node fails before the
// cluster is ready, watch returns an error, which stops them all.
func (s *supervisor) watch(ctx context.Context, dir string) error {
	starting := time.Tick(readyPoll) // nil once the cluster is ready
	for s.running > 0 {
		select {
		case <-ctx.Done():
			return nil
		case <-starting:
			if s.ready() {
				starting = nil
				s.app.note("the cluster is ready, with its data in %s; press Ctrl-C to stop", dir)
			}
		case n := <-s.ended:
			s.running--
			exit, ok := errors.AsType[*exec.ExitError](n.err)
			failed := ok && exit.Exited() // rather than killed by a signal
			if failed && starting != nil {
				return fmt.Errorf("%s did not start: %w", n.name, n.err)
			}
			s.app.note("%s exited; to restart it: narad %s", n.name, strings.Join(n.args, " "))
		}
	}
	if ctx.Err() != nil {
		return nil
	}
	return errors.New("all nodes have exited")
}

// ready reports whether every node passes its readiness check.
func (s *supervisor) ready() bool {
	// The probe carries no secret and stays on this machine, so any certificate will do.
	web := http.Client{Timeout: time.Second, Transport: &http.Transport{
		TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, DisableKeepAlives: true,
	}}
	for _, n := range s.nodes {
		resp, err := web.Get(n.url + "/readyz")
		if err != nil {
			return false
		}
		resp.Body.Close()
		if resp.StatusCode != http.StatusOK {
			return false
		}
	}
	return true
}

// stopAll stops the running nodes gracefully and waits for them.
func (s *supervisor) stopAll() (err error) {
	for _, n := range s.nodes {
		n.input.Close()
	}
	for range s.running {
		if n := <-s.ended; n.err != nil {
			err = errors.Join(err, fmt.Errorf("%s: %w", n.name, n.err))
		}
	}
	return err
}
