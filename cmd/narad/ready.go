package main

import (
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"

	"github.com/spf13/cobra"

	"narad/server/config"
)

func (a *app) serverReadyCommand() *cobra.Command {
	r := serveRun{app: a}
	cmd := &cobra.Command{
		Use:   "ready",
		Short: "Succeed if the server on this machine is ready",
		Long: `Succeed if the server on this machine is ready. This is the health check of the container image.
It asks /readyz, which needs no login. Unless --server is given, it finds the address as "serve"
does, in the environment and the --config file.`,
		Args: noArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if a.global.server != "" {
				return a.probe(withScheme(a.global.server, "http"))
			}
			from, err := containerMode()
			if err != nil {
				return err
			}
			if err := r.addSources(cmd.Flags(), &from); err != nil {
				return err
			}
			c, err := config.Load(from)
			if err != nil {
				return err
			}
			return a.probe(localURL(c.HTTP))
		},
	}
	cmd.Flags().StringVar(&r.file, "config", "", "the server's JSON config file")
	return cmd
}

// localURL returns the URL under which a server can be reached from its own machine.
func localURL(c config.HTTP) string {
	host, port, _ := net.SplitHostPort(c.Addr) // validated by config.Load
	if host == "" || net.ParseIP(host).IsUnspecified() {
		host = "127.0.0.1"
	}
	if c.TLSCertFile != "" {
		return "https://" + net.JoinHostPort(host, port)
	}
	return "http://" + net.JoinHostPort(host, port)
}

// probe asks a server once whether it is ready. Like the probes of Kubernetes it accepts any
// certificate: it sends no secret, and a certificate rarely names the loopback address.
func (a *app) probe(server string) error {
	web := http.Client{Timeout: queryTimeout, Transport: &http.Transport{
		TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, DisableKeepAlives: true,
	}}
	resp, err := web.Get(strings.TrimSuffix(server, "/") + "/readyz")
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		reason, _ := io.ReadAll(io.LimitReader(resp.Body, 1<<10)) // the status is enough
		return fmt.Errorf("%s: %s", resp.Status, strings.TrimSpace(string(reason)))
	}
	return a.print("ready\n")
}
