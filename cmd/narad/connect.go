package main

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"os"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/pflag"

	"narad/client"
	"narad/server/broker"
)

// Environment variables for the server and the credentials.
const (
	envServer       = "NARAD_ADDR"
	envUser         = "NARAD_USER"
	envPassword     = "NARAD_PASS"
	envPasswordFile = "NARAD_PASS_FILE"
	envCACert       = "NARAD_CACERT"
)

// queryTimeout is how long a read-only request waits for one node. It leaves a healthy node time to
// give up on a leader (4 s) and then on a frozen peer (3 s).
const queryTimeout = 8 * time.Second

// stdinOrder is appended to the help of flags that read a second password from standard input.
const stdinOrder = " (first line, or second with --password-stdin)"

// globalFlags select the server and the credentials of a command. A flag overrides the environment
// variable, which overrides the context.
type globalFlags struct {
	server, user, password string
	passwordStdin          bool
	caCert                 string
	context                string
	flags                  *pflag.FlagSet
}

func (g *globalFlags) add(f *pflag.FlagSet) {
	f.StringVarP(&g.server, "server", "s", "",
		"server URL, or comma-separated node URLs ("+envServer+"; default: "+client.DefaultServer+")")
	f.StringVarP(&g.user, "user", "u", "", "user name ("+envUser+")")
	f.StringVarP(&g.password, "password", "p", "",
		"password ("+envPassword+"); visible to other local users in the process list")
	f.BoolVar(&g.passwordStdin, "password-stdin", false, "read the password from the first "+
		"line of standard input")
	f.StringVar(&g.caCert, "cacert", "",
		"PEM file of the authorities to trust for https, instead of the system's ("+envCACert+")")
	f.StringVar(&g.context, "ctx", "", "name of a context, as saved with \"narad ctx add\"")
	g.flags = f
}

// login is a server address and its credentials.
type login struct {
	Server   string `json:"server"`
	User     string `json:"user,omitempty"`
	Password string `json:"password,omitempty"`
	CACert   string `json:"cacert,omitempty"` // a path
}

// scheme returns the scheme for a server that was given without one. Whoever names an authority
// does not expect the password to be sent unencrypted.
func (l login) scheme() string {
	if l.CACert != "" {
		return "https"
	}
	return "http"
}

// givenLogin returns the server and the credentials from flags and the environment. Missing ones
// are empty, and the server may lack its scheme.
func (a *app) givenLogin() (l login, err error) {
	g := &a.global
	l = login{os.Getenv(envServer), os.Getenv(envUser), os.Getenv(envPassword), os.Getenv(envCACert)}
	if g.flags.Changed("server") {
		l.Server = g.server
	}
	if g.flags.Changed("user") {
		l.User = g.user
	}
	if g.flags.Changed("cacert") {
		l.CACert = g.caCert
	}

	switch {
	case g.flags.Changed("password") && g.passwordStdin:
		return l, usagef("use --password or --password-stdin, not both")
	case g.flags.Changed("password"):
		l.Password = g.password
	case g.passwordStdin:
		if l.Password, err = a.readLine(); err != nil {
			return l, fmt.Errorf("--password-stdin: %w", err)
		}
	case l.Password == "" && os.Getenv(envPasswordFile) != "":
		text, err := os.ReadFile(os.Getenv(envPasswordFile))
		if err != nil {
			return l, fmt.Errorf("%s: %w", envPasswordFile, err)
		}
		if l.Password = strings.TrimRight(string(text), "\r\n"); l.Password == "" {
			return l, fmt.Errorf("%s: the file %s is empty", envPasswordFile, os.Getenv(envPasswordFile))
		}
	}
	return l, nil
}

// login resolves the server and credentials. A context's credentials are used only with that
// context's server and user, so they never leak to a server named by a flag or variable.
func (a *app) login() (login, error) {
	l, err := a.givenLogin()
	if err != nil {
		return l, err
	}
	var saved login
	if l.Server == "" || a.global.context != "" {
		if saved, err = a.chosenContext(); err != nil {
			return l, err
		}
	}
	// The authority is no secret, so it also applies to another server. It decides the scheme.
	if l.CACert == "" && !a.global.flags.Changed("cacert") {
		l.CACert = saved.CACert
	}
	l.Server = withScheme(l.Server, l.scheme())
	l = l.filledFrom(saved)
	if l.Server == "" {
		l.Server = l.scheme() + strings.TrimPrefix(client.DefaultServer, "http")
	}

	if l.User != "" && l.Password == "" {
		if l.Password, err = a.askPassword(fmt.Sprintf("Password for %s: ", l.User)); err != nil {
			return l, err
		}
	}
	return l, nil
}

// filledFrom fills the empty fields of l from a saved context for the same server.
func (l login) filledFrom(saved login) login {
	if l.Server != "" && l.Server != saved.Server {
		return l
	}
	l.Server = saved.Server
	if l.User == "" {
		l.User = saved.User
	}
	if l.Password == "" && l.User == saved.User {
		l.Password = saved.Password
	}
	return l
}

// chosenContext returns the context named by --ctx, or the selected one. It returns an empty login
// if no context is selected.
func (a *app) chosenContext() (login, error) {
	name := a.global.context
	if name != "" {
		for _, v := range []string{envServer, envUser, envPassword} {
			if os.Getenv(v) != "" {
				return login{}, usagef(
					"--ctx cannot be used while %s is set: unset it, or omit --ctx", v)
			}
		}
	}

	saved, err := a.loadContexts()
	if err != nil {
		return login{}, err
	}
	if name == "" {
		return saved.Contexts[saved.Selected], nil
	}
	l, ok := saved.Contexts[name]
	if !ok {
		return login{}, usagef("unknown context %q", name)
	}
	return l, nil
}

// client returns a client for the selected server.
func (a *app) client() (*client.Client, error) {
	l, err := a.login()
	if err != nil {
		return nil, err
	}
	return a.clientOf(l)
}

// clientOf returns a client for a server, which gives up as soon as a person would want.
func (a *app) clientOf(l login) (*client.Client, error) {
	return a.clientWith(l, client.Options{
		Name:         "narad-cli",
		QueryTimeout: queryTimeout,
		Attempts:     4, // also for acks: the commands repeat those themselves, and stop at Ctrl-C
	})
}

// clientWith returns a client with the options o and the credentials of l. It prints a warning if
// those would be sent unencrypted to another machine.
func (a *app) clientWith(l login, o client.Options) (*client.Client, error) {
	o.Username, o.Password, o.CAFile = l.User, l.Password, l.CACert
	c, err := client.New(l.Server, o)
	if err != nil {
		return nil, usageError{err}
	}
	for node := range strings.SplitSeq(l.Server, ",") {
		node = strings.TrimSpace(node)
		if l.Password != "" && isUnencryptedRemote(node) {
			a.note("warning: sending credentials unencrypted to %s", node)
		}
	}
	return c, nil
}

// withScheme turns each host:port in a list into a URL and leaves everything else unchanged.
func withScheme(servers, scheme string) string {
	nodes := strings.Split(servers, ",")
	for i, node := range nodes {
		host, port, err := net.SplitHostPort(strings.TrimSpace(node))
		// A URL such as http://host also splits, into a "port" that has slashes.
		if err == nil && !strings.Contains(port, "/") {
			nodes[i] = scheme + "://" + net.JoinHostPort(host, port)
		}
	}
	return strings.Join(nodes, ",")
}

// withAdvice adds a remedy to common errors.
func withAdvice(err error) error {
	var dial *net.OpError
	switch {
	case errors.Is(err, syscall.ECONNREFUSED) && errors.As(err, &dial):
		return fmt.Errorf("no server is listening on %v: start one with \"narad server start --dev\", "+
			"or choose another server with --server", dial.Addr)
	case errors.As(err, new(x509.UnknownAuthorityError)):
		return fmt.Errorf("%w; pass the certificate of its authority with --cacert or %s", err, envCACert)
	case errors.As(err, new(tls.RecordHeaderError)), errors.Is(err, http.ErrSchemeMismatch):
		return fmt.Errorf("%w; the server may not serve HTTPS: try an http:// URL", err)
	case isUnknownRoute(err):
		return fmt.Errorf("%w; it may run an older release, or --server may be wrong", err)
	case errors.Is(err, client.ErrUnauthorized):
		return fmt.Errorf("%w; log in with --user and enter the password at the prompt, "+
			"or pass it with --password-stdin or %s", err, envPassword)
	}
	return err
}

// hasCode reports whether err is a response with the given error code.
func hasCode(err error, code broker.Code) bool {
	e, ok := errors.AsType[*client.Error](err)
	return ok && e.Code == string(code)
}

// isUnknownRoute reports whether err is a 404 for the route itself, rather than for a topic or
// another object that the request names.
func isUnknownRoute(err error) bool {
	e, ok := errors.AsType[*client.Error](err)
	if !ok || e.Status != http.StatusNotFound {
		return false
	}
	if e.Code == "" { // an older release uses JSON only for a missing object
		return !json.Valid(e.Body)
	}
	return e.Code == "route_not_found"
}

// isUnencryptedRemote reports whether requests to a URL go unencrypted to another machine.
func isUnencryptedRemote(server string) bool {
	u, err := url.Parse(server)
	if err != nil || u.Scheme != "http" {
		return false
	}
	ip := net.ParseIP(u.Hostname())
	local := u.Hostname() == "localhost" || (ip != nil && ip.IsLoopback())
	return !local
}
