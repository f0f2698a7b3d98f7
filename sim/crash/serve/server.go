package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"time"

	"narad/client"
)

const (
	dataDir  = "data"
	password = "a password for tests"
	timeout  = time.Minute
)

// server is a running narad process and its client.
type server struct {
	*client.Client
	cmd    *exec.Cmd
	log    strings.Builder // complete once exited is closed
	exited chan struct{}
	err    error // of the process
}

// start runs a single node that takes a snapshot every few changes, and waits until it is ready.
func start(ctx context.Context, binary string, secure bool) (*server, error) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	url := "http://" + l.Addr().String()
	l.Close()
	s := &server{cmd: exec.CommandContext(ctx, binary, "serve"), exited: make(chan struct{})}
	if s.Client, err = client.New(url, client.Options{
		Username: "admin",
		Password: password,
	}); err != nil {
		return nil, err
	}
	s.cmd.Stderr = &s.log
	s.cmd.Env = []string{
		"NARAD_NODE_ID=n1", "NARAD_DATA_DIR=" + dataDir, "NARAD_HTTP_ADDR=" + l.Addr().String(),
		"NARAD_ADMIN_PASSWORD=" + password, "NARAD_LOG_LEVEL=warn", "NARAD_LOG_FORMAT=text",
		"NARAD_CLUSTER_RAFT_SNAPSHOT_THRESHOLD=3", "NARAD_CLUSTER_RAFT_SNAPSHOT_INTERVAL=20ms",
		"NARAD_CLUSTER_RAFT_TRAILING_LOGS=1", fmt.Sprint("NARAD_SECURITY_ENABLED=", secure),
	}
	if err := s.cmd.Start(); err != nil {
		return nil, err
	}
	go func() {
		s.err = s.cmd.Wait()
		close(s.exited)
	}()
	for deadline := time.After(timeout); ; {
		if resp, err := http.Get(url + "/readyz"); err == nil {
			resp.Body.Close()
			if resp.StatusCode == http.StatusOK {
				return s, nil
			}
		}
		select {
		case <-s.exited:
			return nil, s.explain(fmt.Errorf("the server did not start: %w", s.err))
		case <-deadline:
			return nil, s.explain(errors.New("the server did not become ready"))
		case <-time.After(5 * time.Millisecond):
		}
	}
}

// stop shuts the server down gracefully.
func (s *server) stop() error {
	s.Close()
	s.cmd.Process.Signal(syscall.SIGTERM)
	<-s.exited
	return s.err
}

func (s *server) kill() {
	s.cmd.Process.Signal(os.Kill)
	<-s.exited
}

// explain kills the server and adds its log to err, unless err is nil.
func (s *server) explain(err error) error {
	if err == nil {
		return nil
	}
	s.kill()
	return fmt.Errorf("%w\n%s", err, s.log.String())
}
