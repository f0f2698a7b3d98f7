package main

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"narad/client"
	"narad/cmd/internal/login"
	"narad/server/broker"
)

// queryTimeout is how long a read-only request waits for one node. It leaves a healthy node time to
// give up on a leader (4 s) and then on a frozen peer (3 s).
const queryTimeout = 8 * time.Second

// stdinOrder is appended to the help of flags that read a second password from standard input.
const stdinOrder = " (first line, or second with --password-stdin)"

func (a *app) terminal() login.Terminal {
	return login.Terminal{Stdin: a.stdin, AskPassword: a.askPassword, Note: a.note}
}

// login returns the selected server and its credentials.
func (a *app) login() (login.Login, error) { return a.global.Resolve(a.terminal()) }

// client returns a client for the selected server.
func (a *app) client() (*client.Client, error) {
	l, err := a.login()
	if err != nil {
		return nil, err
	}
	return a.clientOf(l)
}

// withClient returns the RunE of a command that has nothing to check before it needs a client.
func (a *app) withClient(
	run func(cmd *cobra.Command, c *client.Client, args []string) error,
) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		c, err := a.client()
		if err != nil {
			return err
		}
		return run(cmd, c, args)
	}
}

// clientOf returns a client for a server, which gives up as soon as a person would want.
func (a *app) clientOf(l login.Login) (*client.Client, error) {
	// This is also for acks: the commands repeat those themselves, and stop at Ctrl-C.
	const attempts = 4
	return a.clientWithAttempts(l, attempts)
}

func (a *app) clientWithAttempts(l login.Login, attempts int) (*client.Client, error) {
	a.server = l.Server
	if strings.Contains(strings.ToLower(l.Server), "https://") {
		addFallbackRoots()
	}
	return l.Client(a.terminal(), client.Options{Name: "narad-cli", QueryTimeout: queryTimeout, Attempts: attempts})
}

// withAdvice adds a remedy to common errors.
func withAdvice(err error) error {
	if hasCode(err, "route_not_found") {
		return fmt.Errorf("%w; check --server, and that it runs this release", err)
	}
	return login.WithAdvice(err)
}

// hasCode reports whether err is a response with the given error code.
func hasCode(err error, code broker.Code) bool {
	e, ok := errors.AsType[*client.Error](err)
	return ok && e.Code == string(code)
}
