package main

import (
	"context"
	"errors"
	"fmt"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/testscript"

	"narad/client"
	"narad/cluster/node"
	"narad/server"
	"narad/server/broker"
)

// TestScripts runs the tests that are commands and their output. Everything runs in this process,
// so paths given to narad must be absolute. Besides testscript's own commands, a script has:
//
//	serve                 start a node in $DATA, which the following commands talk to
//	shutdown              stop it gracefully
//	narad ARG...          run narad, which must succeed
//	exits STATUS ARG...   run narad, which must exit with that status
//	await REGEXP ARG...   run narad until its output matches
//	waiting TOPIC N       wait until N messages are waiting
//	fail TOPIC TEXT       consume a message, and fail it with that error
//	flip FILE OFFSET      change one bit
//
// A command of testscript hides one of the same name here. Its "stop" ends a script, which passes.
func TestScripts(t *testing.T) {
	commands := map[string]func(*testscript.TestScript, bool, []string){}
	for name, command := range map[string]func(*script, []string){
		"serve": (*script).serve, "shutdown": (*script).shutdown, "narad": (*script).narad,
		"exits": (*script).exits, "await": (*script).await, "waiting": (*script).waiting,
		"fail": (*script).fail, "flip": (*script).flip,
	} {
		commands[name] = func(ts *testscript.TestScript, negated bool, args []string) {
			if negated {
				ts.Fatalf("%s cannot be negated", name)
			}
			s := ts.Value("script").(*script)
			s.TestScript = ts
			command(s, args)
		}
	}
	testscript.Run(t, testscript.Params{
		Dir:  "testdata/script",
		Cmds: commands,
		Setup: func(e *testscript.Env) error {
			e.Setenv("DATA", filepath.Join(e.WorkDir, "data"))
			e.Values["script"] = new(script)
			return nil
		},
	})
}

// script is the state of one script.
type script struct {
	*testscript.TestScript
	node *servedNode // nil before serve
}

func (s *script) serve([]string) {
	n, err := serveNode(s.Getenv("DATA"))
	s.Check(err)
	s.Defer(func() { n.stop() })
	s.node = n
}

func (s *script) shutdown([]string)   { s.Check(s.node.stop()) }
func (s *script) narad(args []string) { s.expect(exitOK, args) }
func (s *script) exits(args []string) { s.expect(s.number(args[0]), args[1:]) }

func (s *script) await(args []string) {
	want := regexp.MustCompile(args[0])
	s.eventually(func() (any, bool) {
		r := s.run(args[1:])
		return r, want.MatchString(r.stdout)
	})
}

func (s *script) waiting(args []string) {
	s.eventually(func() (any, bool) {
		topic, err := s.node.api.Topic(context.Background(), args[0])
		s.Check(err)
		b := backlogOf(topic)
		return b, int(b.Waiting) == s.number(args[1])
	})
}

func (s *script) fail(args []string) {
	ctx := context.Background()
	m, err := s.node.api.Consume(ctx, args[0], client.ConsumeOptions{Wait: 10 * time.Second})
	s.Check(err)
	s.Check(s.node.api.Fail(ctx, args[0], m.Handle, errors.New(args[1])))
}

func (s *script) flip(args []string) {
	b := []byte(s.ReadFile(args[0]))
	b[s.number(args[1])] ^= 1
	s.Check(os.WriteFile(s.MkAbs(args[0]), b, 0o600))
}

func (s *script) run(args []string) result {
	if s.node != nil {
		args = append([]string{"--server=" + s.node.url}, args...)
	}
	return narad("", args...)
}

func (s *script) expect(status int, args []string) {
	r := s.run(args)
	fmt.Fprint(s.Stdout(), r.stdout)
	fmt.Fprint(s.Stderr(), r.stderr)
	if r.status != status {
		s.Fatalf("exit status %d, want %d", r.status, status)
	}
}

func (s *script) eventually(try func() (got any, ok bool)) {
	for until := time.Now().Add(time.Minute); ; time.Sleep(10 * time.Millisecond) {
		got, ok := try()
		if ok {
			return
		}
		if time.Now().After(until) {
			s.Fatalf("still %+v", got)
		}
	}
}

func (s *script) number(text string) int {
	n, err := strconv.Atoi(text)
	s.Check(err)
	return n
}

// servedNode is a node in this process. Unlike that of [served], it supports children.
type servedNode struct {
	url  string
	api  *client.Client
	stop func() error // may be called again
}

func serveNode(dir string) (*servedNode, error) {
	n, err := node.Open(dir, node.Options{})
	if err != nil {
		return nil, err
	}
	b := broker.New(n, broker.Options{Children: n.Fanout})
	web := httptest.NewServer(server.New(b, server.Options{}))
	stop := sync.OnceValue(func() error {
		web.Close()
		return n.Close()
	})
	api, err := client.New(web.URL, client.Options{})
	if err != nil {
		return nil, errors.Join(err, stop())
	}
	return &servedNode{url: web.URL, api: api, stop: stop}, nil
}
