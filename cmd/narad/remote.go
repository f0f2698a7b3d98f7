package main

import (
	"fmt"
	"net/http"
	"net/url"
	"time"

	"github.com/spf13/cobra"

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

// body builds the request body from the flags that were set.
func (r *remoteFlags) body(a *app, cmd *cobra.Command) (map[string]any, error) {
	body := map[string]any{}
	f := cmd.Flags()
	addGiven(body, f, []flagField{{"url", "url", r.url}, {"username", "username", r.username}})

	switch {
	case r.caFile != "" && r.noCA:
		return nil, usagef("use --ca-file or --no-ca, not both")
	case r.caFile != "":
		pem, err := textfile.ReadFile(r.caFile, certs.MaxFileBytes)
		if err != nil {
			return nil, err
		}
		body["ca_pem"] = string(pem)
	case r.noCA:
		body["ca_pem"] = ""
	}

	limits := map[string]any{}
	addGiven(limits, f, []flagField{
		{"max-in-flight", "max_in_flight", r.maxInFlight},
		{"request-timeout", "request_timeout_ms", r.requestTimeout.Milliseconds()},
		{"idle-conn-timeout", "idle_conn_timeout_ms", r.idle.Milliseconds()},
		{"conn-max-age", "conn_max_age_ms", r.maxAge.Milliseconds()},
		{"check-interval", "check_interval_ms", r.check.Milliseconds()},
		{"compression", "compression", r.compression},
	})
	if len(limits) > 0 {
		body["limits"] = limits
	}

	if r.passwordStdin {
		password, err := a.readPassword()
		if err != nil {
			return nil, err
		}
		body["password"] = password
	}
	return body, nil
}

func remotePath(name, verb string) string { return "/v1/remotes/" + url.PathEscape(name) + verb }

func (a *app) remoteCommand() *cobra.Command {
	return group("remote", "Manage remote clusters that receive copies of messages",
		a.remoteAddCommand(), a.remoteSetCommand(), a.remoteListCommand(), a.remoteRemoveCommand(),
		a.remoteTestCommand(), a.remoteReencryptCommand())
}

func (a *app) remoteAddCommand() *cobra.Command {
	route := func(name string, body map[string]any) (method, path string) {
		body["name"] = name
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
	route := func(name string, _ map[string]any) (method, path string) {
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
			return a.send(cmd.Context(), http.MethodDelete, remotePath(names[0], ""), forced(force),
				nil)
		},
	}
	cmd.Flags().BoolVar(&force, "force", false, "remove it even if it has attached children")
	return cmd
}

func (a *app) remoteTestCommand() *cobra.Command {
	var topic, source string
	cmd := &cobra.Command{
		Use:   "test NAME",
		Short: "Test the connection to a remote",
		Args:  args(1, 1, "one name"),
		RunE: func(cmd *cobra.Command, names []string) error {
			body := map[string]any{}
			if topic != "" {
				body["topic"] = topic
			}
			if source != "" {
				body["source"] = source
			}
			return a.send(cmd.Context(), http.MethodPost, remotePath(names[0], "/test"), nil, body)
		},
	}
	cmd.Flags().StringVar(&topic, "topic", "", "also check this topic on the remote")
	cmd.Flags().StringVar(&source, "source", "", "local topic that would be copied")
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
	use, short string, route func(name string, body map[string]any) (method, path string),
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
			body, err := r.body(a, cmd)
			if err != nil {
				return err
			}
			method, path := route(names[0], body)
			return a.sendAs(cmd.Context(), l, method, path, nil, body)
		},
	}
	r.add(cmd)
	return cmd
}
