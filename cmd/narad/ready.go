package main

import (
	"crypto/tls"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"strings"

	"github.com/spf13/cobra"

	"narad/cmd/internal/login"
	"narad/internal/textfile"
	"narad/server/config"
)

// envHealthURLFile names a file in which a server leaves its URL for "server ready". The image sets
// it, because a health check sees the container's environment, but not the server's flags.
const envHealthURLFile = "NARAD_HEALTH_URL_FILE"

// inImage reports whether the program runs in our container image.
func inImage() bool { return os.Getenv(envHealthURLFile) != "" }

// recordURL tells the image's health check that the server listens on addr.
func recordURL(c config.HTTP, addr string, logger *slog.Logger) {
	if !inImage() {
		return
	}
	c.Addr = addr
	if err := os.WriteFile(os.Getenv(envHealthURLFile), []byte(localURL(c)), 0o600); err != nil {
		logger.Warn("the health check may not find this server", "error", err)
	}
}

func (a *app) serverReadyCommand() *cobra.Command {
	r := serveRun{app: a}
	cmd := &cobra.Command{
		Use:   "ready",
		Short: "Succeed if the server on this machine is ready",
		Long: `Succeed if the server on this machine is ready. This is the health check of the container image.
It asks /readyz, which needs no login. Unless --server is given, it finds the address as "serve"
does, in the environment and the --config file. In the image, the server leaves its address in the
file NARAD_HEALTH_URL_FILE, so the check also follows the server's flags.`,
		Args: noArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if a.global.Server != "" {
				return a.probe(login.WithScheme(a.global.Server, "http"))
			}
			// The file is missing outside the image, and until the server has recovered.
			const maxURLBytes = 4096
			url, _ := textfile.ReadFile(os.Getenv(envHealthURLFile), maxURLBytes)
			if len(url) > 0 && r.file == "" {
				return a.probe(string(url))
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
