// Package login chooses the server and the credentials of a command, from its flags, the
// environment and the saved contexts. narad and narad-sim share it, so that what is set up for one
// works for the other.
package login

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"strings"
	"syscall"

	"github.com/spf13/pflag"

	"narad/client"
	"narad/internal/textfile"
)

// Terminal is how a program talks to its user.
type Terminal struct {
	// Stdin is standard input, of which --password-stdin takes one line.
	Stdin io.Reader
	// AskPassword prompts for a password. It returns "" if there is nobody to ask.
	AskPassword func(prompt string) (string, error)
	// Note prints a warning.
	Note func(format string, args ...any)
}

// UsageError reports flags or variables that are invalid, or that contradict each other.
type UsageError struct{ error }

// Unwrap returns the cause.
func (e UsageError) Unwrap() error { return e.error }

func usagef(format string, args ...any) error { return UsageError{fmt.Errorf(format, args...)} }

// Environment variables for the server and the credentials.
const (
	EnvServer       = "NARAD_ADDR"
	EnvUser         = "NARAD_USER"
	EnvPassword     = "NARAD_PASS"
	EnvPasswordFile = "NARAD_PASS_FILE"
	EnvCACert       = "NARAD_CACERT"
	EnvConfigDir    = "NARAD_CONFIG_DIR"
)

// Flags select the server and the credentials of a command. A flag overrides the environment
// variable, which overrides the context.
type Flags struct {
	Server  string // as given with --server
	Context string // as given with --ctx

	user, password string
	passwordStdin  bool
	caCert         string
	flags          *pflag.FlagSet
}

// Add defines the flags in f.
func (g *Flags) Add(f *pflag.FlagSet) {
	f.StringVarP(&g.Server, "server", "s", "",
		"server URL, or comma-separated node URLs ("+EnvServer+"; default: "+client.DefaultServer+")")
	f.StringVarP(&g.user, "user", "u", "", "user name ("+EnvUser+")")
	f.StringVarP(&g.password, "password", "p", "",
		"password ("+EnvPassword+"); visible to other local users in the process list")
	f.BoolVar(&g.passwordStdin, "password-stdin", false, "read the password from the first "+
		"line of standard input")
	f.StringVar(&g.caCert, "cacert", "",
		"PEM file of the authorities to trust for https, instead of the system's ("+EnvCACert+")")
	f.StringVar(&g.Context, "ctx", "", "name of a context, as saved with \"narad ctx add\"")
	g.flags = f
}

// Login is a server address and its credentials.
type Login struct {
	Server   string `json:"server"`
	User     string `json:"user,omitempty"`
	Password string `json:"password,omitempty"`
	CACert   string `json:"cacert,omitempty"` // a path
}

// Scheme returns the scheme for a server that was given without one. Whoever names an authority
// does not expect the password to be sent unencrypted.
func (l Login) Scheme() string {
	if l.CACert != "" {
		return "https"
	}
	return "http"
}

// Given returns the server and the credentials from flags and the environment. Missing ones
// are empty, and the server may lack its scheme.
func (g *Flags) Given(t Terminal) (l Login, err error) {
	if err := g.rejectEmpty(); err != nil {
		return l, err
	}
	l = Login{os.Getenv(EnvServer), os.Getenv(EnvUser), os.Getenv(EnvPassword), os.Getenv(EnvCACert)}
	if g.flags.Changed("server") {
		l.Server = g.Server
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
		if l.Password, err = textfile.ReadPassword(t.Stdin); err != nil {
			return l, fmt.Errorf("--password-stdin: %w", err)
		}
	case l.Password == "" && os.Getenv(EnvPasswordFile) != "":
		if l.Password, err = readPasswordFile(os.Getenv(EnvPasswordFile)); err != nil {
			return l, fmt.Errorf("%s: %w", EnvPasswordFile, err)
		}
	}
	return l, nil
}

func readPasswordFile(path string) (string, error) {
	raw, err := textfile.ReadBytes(path, textfile.MaxSecretBytes)
	if err != nil {
		return "", err
	}
	return textfile.Password(raw, "the file "+path)
}

// rejectEmpty returns an error for what an unset shell variable leaves. Taking it for a value that
// was not given would select another server.
func (g *Flags) rejectEmpty() error {
	for _, name := range []string{"server", "ctx", "user"} {
		if f := g.flags.Lookup(name); f.Changed && f.Value.String() == "" {
			return usagef("--%s must not be empty", name)
		}
	}
	if isSetButEmpty(EnvServer) && g.Server == "" && g.Context == "" {
		return emptyVariableError(EnvServer)
	}
	return nil
}

func isSetButEmpty(variable string) bool {
	value, isSet := os.LookupEnv(variable)
	return isSet && value == ""
}

func emptyVariableError(variable string) error {
	return usagef("%s is empty: give it a value, or unset it", variable)
}

// Resolve returns the server and credentials. A context's credentials are used only with that
// context's server and user, so they never leak to a server named by a flag or variable.
func (g *Flags) Resolve(t Terminal) (Login, error) {
	l, err := g.Given(t)
	if err != nil {
		return l, err
	}
	var saved Login
	if l.Server == "" || g.Context != "" {
		if saved, err = g.chosenContext(t); err != nil {
			return l, err
		}
	}
	// The authority is no secret, so it also applies to another server. It decides the scheme.
	if l.CACert == "" && !g.flags.Changed("cacert") {
		l.CACert = saved.CACert
	}
	if l.User == "" && saved.User != "" && g.Context == "" && isSetButEmpty(EnvUser) {
		return l, emptyVariableError(EnvUser)
	}
	if l, err = l.WithURLs(); err != nil {
		return l, err
	}
	l = l.filledFrom(saved)
	if l.Server == "" {
		l.Server = l.Scheme() + strings.TrimPrefix(client.DefaultServer, "http")
	}

	if l.User != "" && l.Password == "" {
		if l.Password, err = t.AskPassword(fmt.Sprintf("Password for %s: ", l.User)); err != nil {
			return l, err
		}
	}
	return l, nil
}

// filledFrom fills the empty fields of l from a saved context for the same server.
func (l Login) filledFrom(saved Login) Login {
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
func (g *Flags) chosenContext(t Terminal) (Login, error) {
	name := g.Context
	if name != "" {
		for _, v := range []string{EnvServer, EnvUser, EnvPassword} {
			if os.Getenv(v) != "" {
				return Login{}, usagef(
					"--ctx cannot be used while %s is set: unset it, or omit --ctx", v)
			}
		}
	}

	saved, err := LoadContexts(t)
	if err != nil {
		return Login{}, err
	}
	if name == "" {
		return saved.Contexts[saved.Selected], nil
	}
	l, ok := saved.Contexts[name]
	if !ok {
		return Login{}, usagef("unknown context %q", name)
	}
	return l, nil
}

// WithURLs returns l with a scheme for each node. It does not choose to send credentials
// unencrypted to another machine: that takes an http:// from the user.
func (l Login) WithURLs() (Login, error) {
	for _, node := range l.Nodes() {
		full := WithScheme(node, l.Scheme())
		if full != node && (l.User != "" || l.Password != "") && isUnencryptedRemote(full) {
			return l, usagef("write https://%s, or http://%[1]s to send the password unencrypted", node)
		}
	}
	l.Server = WithScheme(l.Server, l.Scheme())
	return l, nil
}

// WithScheme turns each host:port in a list into a URL and leaves everything else unchanged.
func WithScheme(servers, scheme string) string {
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

// Nodes returns the URL of each node.
func (l Login) Nodes() []string {
	nodes := strings.Split(l.Server, ",")
	for i := range nodes {
		nodes[i] = strings.TrimSpace(nodes[i])
	}
	return nodes
}

// Options returns o with the credentials of l. It prints a warning if those would be sent
// unencrypted to another machine.
func (l Login) Options(t Terminal, o client.Options) client.Options {
	o.Username, o.Password, o.CAFile = l.User, l.Password, l.CACert
	for _, node := range l.Nodes() {
		// With an authority, the client refuses such a URL.
		if l.Password != "" && l.CACert == "" && isUnencryptedRemote(node) {
			t.Note("warning: sending credentials unencrypted to %s", node)
		}
	}
	return o
}

// Client returns a client with the options o and the credentials of l.
func (l Login) Client(t Terminal, o client.Options) (*client.Client, error) {
	c, err := client.New(l.Server, l.Options(t, o))
	if err != nil {
		return nil, UsageError{err}
	}
	return c, nil
}

// WithAdvice adds a remedy to the errors of a wrong server or wrong credentials.
func WithAdvice(err error) error {
	var dial *net.OpError
	switch {
	case errors.Is(err, syscall.ECONNREFUSED) && errors.As(err, &dial):
		return fmt.Errorf("no server is listening on %v: start one with \"narad server start --dev\", "+
			"or choose another server with --server", dial.Addr)
	case errors.As(err, new(x509.UnknownAuthorityError)):
		return fmt.Errorf("%w; pass the certificate of its authority with --cacert or %s", err, EnvCACert)
	case errors.As(err, new(tls.RecordHeaderError)), errors.Is(err, http.ErrSchemeMismatch):
		return fmt.Errorf("%w; the server may not serve HTTPS: try an http:// URL", err)
	case errors.Is(err, client.ErrUnauthorized):
		return fmt.Errorf("%w; log in with --user and enter the password at the prompt, "+
			"or pass it with --password-stdin or %s", err, EnvPassword)
	}
	return err
}
