package main

import (
	"fmt"
	"net/http"
	"net/url"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"narad/internal/certs"
	"narad/internal/metastore"
	"narad/internal/textfile"
)

// remoteFlags are the flags that describe a remote cluster.
type remoteFlags struct {
	url, username, caFile, compression  string
	noCA, passwordStdin                 bool
	maxInFlight                         int
	requestTimeout, idle, maxAge, check time.Duration
}

func (r *remoteFlags) add(cmd *cobra.Command) {
	f := cmd.Flags()
	f.StringVar(&r.url, "url", "", "https URL of the remote")
	f.StringVar(&r.username, "username", "", "user name on the remote")
	f.StringVar(&r.caFile, "ca-file", "", "PEM file of trusted CA certificates")
	f.BoolVar(&r.noCA, "no-ca", false, "use the system's CA certificates")
	f.BoolVar(&r.passwordStdin, "remote-password-stdin", false,
		"read the remote's password from standard input"+stdinOrder)
	f.IntVar(&r.maxInFlight, "max-in-flight", 0, "maximum number of concurrent requests")
	durationVar(f, &r.requestTimeout, "request-timeout", 0, "timeout for each request")
	durationVar(f, &r.idle, "idle-conn-timeout", 0, "how long an idle connection stays open")
	durationVar(f, &r.maxAge, "conn-max-age", 0, "maximum lifetime of a connection")
	durationVar(f, &r.check, "check-interval", 0, "interval between health checks of the remote")
	f.StringVar(&r.compression, "compression", "", "request compression: none or zstd")
}

// remoteRequest adds or changes a remote. The server applies its own defaults to nil fields, or
// keeps their values.
type remoteRequest struct {
	Name     string  `json:"name,omitempty"` // of a new remote
	URL      *string `json:"url,omitempty"`
	Username *string `json:"username,omitempty"`
	Password *string `json:"password,omitempty"`
	CAPEM    *string `json:"ca_pem,omitempty"`
	Limits   struct {
		MaxInFlight       *int    `json:"max_in_flight,omitempty"`
		RequestTimeoutMs  *int64  `json:"request_timeout_ms,omitempty"`
		IdleConnTimeoutMs *int64  `json:"idle_conn_timeout_ms,omitempty"`
		ConnMaxAgeMs      *int64  `json:"conn_max_age_ms,omitempty"`
		CheckIntervalMs   *int64  `json:"check_interval_ms,omitempty"`
		Compression       *string `json:"compression,omitempty"`
	} `json:"limits,omitzero"`
}

// request converts the flags that were set.
func (r *remoteFlags) request(a *app, f *pflag.FlagSet) (req remoteRequest, err error) {
	req.URL = given(f, "url", r.url)
	req.Username = given(f, "username", r.username)
	req.Limits.MaxInFlight = given(f, "max-in-flight", r.maxInFlight)
	req.Limits.RequestTimeoutMs = given(f, "request-timeout", r.requestTimeout.Milliseconds())
	req.Limits.IdleConnTimeoutMs = given(f, "idle-conn-timeout", r.idle.Milliseconds())
	req.Limits.ConnMaxAgeMs = given(f, "conn-max-age", r.maxAge.Milliseconds())
	req.Limits.CheckIntervalMs = given(f, "check-interval", r.check.Milliseconds())
	req.Limits.Compression = given(f, "compression", r.compression)

	switch {
	case r.caFile != "" && r.noCA:
		return req, usagef("use --ca-file or --no-ca, not both")
	case r.caFile != "":
		pem, err := textfile.ReadFile(r.caFile, certs.MaxFileBytes)
		if err != nil {
			return req, err
		}
		req.CAPEM = new(string(pem))
	case r.noCA:
		req.CAPEM = new("")
	}
	if r.passwordStdin {
		req.Password = new(string)
		*req.Password, err = a.readPassword()
	}
	return req, err
}

func remotePath(name, verb string) string { return "/v1/remotes/" + url.PathEscape(name) + verb }

func (a *app) remoteCommand() *cobra.Command {
	return group("remote", "Manage remote clusters that receive copies of messages",
		a.remoteAddCommand(), a.remoteSetCommand(), a.remoteListCommand(), a.remoteRemoveCommand(),
		a.remoteTestCommand(), a.remoteReencryptCommand())
}

func (a *app) remoteAddCommand() *cobra.Command {
	route := func(name string, req *remoteRequest) (method, path string) {
		req.Name = name
		return http.MethodPost, "/v1/remotes"
	}
	cmd := a.remoteChangeCommand("add NAME", "Add a remote", route)

	f := cmd.Flags()
	d := metastore.DefaultRemoteLimits
	showDefault(f, "max-in-flight", d.MaxInFlight)
	showDefault(f, "request-timeout", millisText(d.RequestTimeoutMs))
	showDefault(f, "idle-conn-timeout", millisText(d.IdleConnTimeoutMs))
	showDefault(f, "conn-max-age", millisText(d.ConnMaxAgeMs))
	showDefault(f, "check-interval", millisText(d.CheckIntervalMs))
	showDefault(f, "compression", d.Compression)
	showDefault(f, "ca-file", "the system's")
	return cmd
}

func (a *app) remoteSetCommand() *cobra.Command {
	route := func(name string, _ *remoteRequest) (method, path string) {
		return http.MethodPatch, remotePath(name, "")
	}
	return a.remoteChangeCommand("set NAME", "Change a remote's settings", route)
}

func (a *app) remoteListCommand() *cobra.Command {
	var noNodes bool
	cmd := &cobra.Command{
		Use:   "ls",
		Short: "List remotes as JSON",
		Args:  noArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			query := url.Values{"nodes": {fmt.Sprint(!noNodes)}}
			return a.send(cmd.Context(), http.MethodGet, "/v1/remotes", query, nil)
		},
	}
	cmd.Flags().BoolVar(&noNodes, "no-nodes", false, "omit per-node status")
	return cmd
}

func (a *app) remoteRemoveCommand() *cobra.Command {
	var force bool
	cmd := &cobra.Command{
		Use:   "rm NAME",
		Short: "Remove a remote",
		Args:  args(1, 1, "one name"),
		RunE: func(cmd *cobra.Command, names []string) error {
			query := url.Values{}
			if force {
				query.Set("force", "true")
			}
			return a.send(cmd.Context(), http.MethodDelete, remotePath(names[0], ""), query, nil)
		},
	}
	cmd.Flags().BoolVar(&force, "force", false, "remove it even if it has attached children")
	return cmd
}

func (a *app) remoteTestCommand() *cobra.Command {
	var req struct {
		Topic  string `json:"topic,omitempty"`
		Source string `json:"source,omitempty"`
	}
	cmd := &cobra.Command{
		Use:   "test NAME",
		Short: "Test the connection to a remote",
		Args:  args(1, 1, "one name"),
		RunE: func(cmd *cobra.Command, names []string) error {
			return a.send(cmd.Context(), http.MethodPost, remotePath(names[0], "/test"), nil, req)
		},
	}
	cmd.Flags().StringVar(&req.Topic, "topic", "", "also check this topic on the remote")
	cmd.Flags().StringVar(&req.Source, "source", "", "local topic that would be copied")
	return cmd
}

func (a *app) remoteReencryptCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "reencrypt",
		Short: "Re-encrypt stored passwords and access keys with the current cluster secret",
		Args:  noArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return a.send(cmd.Context(), http.MethodPost, "/v1/cluster/reencrypt-remotes", nil, nil)
		},
	}
}

// remoteChangeCommand returns a command that sends the remoteFlags to the given route.
func (a *app) remoteChangeCommand(
	use, short string, route func(name string, req *remoteRequest) (method, path string),
) *cobra.Command {
	var r remoteFlags
	cmd := &cobra.Command{
		Use:   use,
		Short: short,
		Args:  args(1, 1, "one name"),
		RunE: func(cmd *cobra.Command, names []string) error {
			// If both passwords come from standard input, login reads the first line.
			l, err := a.login()
			if err != nil {
				return err
			}
			req, err := r.request(a, cmd.Flags())
			if err != nil {
				return err
			}
			method, path := route(names[0], &req)
			return a.sendAs(cmd.Context(), l, method, path, nil, req)
		},
	}
	r.add(cmd)
	return cmd
}
