package main

import (
	"context"
	"encoding/json"
	"net/url"

	"github.com/spf13/pflag"

	"narad/cmd/internal/login"
)

// send calls a route that the client has no method for, and prints the response.
func (a *app) send(ctx context.Context, method, path string, query url.Values, body any) error {
	l, err := a.login()
	if err != nil {
		return err
	}
	return a.sendAs(ctx, l, method, path, query, body)
}

// sendAs is like send, for a caller that has already resolved the login.
func (a *app) sendAs(
	ctx context.Context, l login.Login, method, path string, query url.Values, body any,
) error {
	c, err := a.clientOf(l)
	if err != nil {
		return err
	}
	var resp json.RawMessage
	if err := c.Call(ctx, method, path, query, body, &resp); err != nil {
		return err
	}
	if len(resp) == 0 {
		return a.print("done\n")
	}
	return a.printJSON(resp)
}

// given returns a pointer to the value of a flag, or nil if the user has not set the flag.
func given[T any](f *pflag.FlagSet, name string, value T) *T {
	if f.Changed(name) {
		return &value
	}
	return nil
}
