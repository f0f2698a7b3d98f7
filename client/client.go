package client

import (
	"cmp"
	"encoding/base64"
	"fmt"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"time"
)

// DefaultServer is the URL of a server on this machine with default settings.
const DefaultServer = "http://127.0.0.1:7942"

// Options configure a client. The zero value of every field means its default.
type Options struct {
	// Name identifies this program to the server, in the header X-Narad-Client. Default "narad-go".
	Name string
	// Username and Password are sent with every request if either is set.
	Username, Password string
	// Attempts is the total number of tries for one operation. Default 4. With 1 the client never
	// tries again.
	Attempts int
	// Backoff is the longest first pause between two tries. The bound doubles with each try, up to
	// 32 times Backoff. Default 100 ms.
	Backoff time.Duration
	// Timeout limits one try. The waiting time of a consume is added to it, and 40 s for creating
	// or deleting a topic. Default 30 s.
	Timeout time.Duration
	// Connections is the number of idle connections that the client keeps for each node. Set it to
	// the number of requests that run at the same time. Default 256.
	Connections int
	// HTTP sends the requests. Default: a new http.Client that never follows redirects and requests
	// no compression. If HTTP is set, Connections has no effect.
	HTTP *http.Client
}

func (o Options) withDefaults() Options {
	o.Name = cmp.Or(o.Name, "narad-go")
	o.Attempts = cmp.Or(o.Attempts, 4)
	o.Backoff = cmp.Or(o.Backoff, 100*time.Millisecond)
	o.Timeout = cmp.Or(o.Timeout, 30*time.Second)
	o.Connections = cmp.Or(o.Connections, 256)
	if o.HTTP == nil {
		o.HTTP = &http.Client{Transport: newTransport(o.Connections), CheckRedirect: noRedirect}
	}
	return o
}

// newTransport returns a transport that closes idle connections after 45 s. A server closes them
// after 60 s by default, so a request never uses a connection that the server is closing.
func newTransport(connections int) *http.Transport {
	return &http.Transport{
		Proxy:                 http.ProxyFromEnvironment,
		DialContext:           (&net.Dialer{Timeout: 5 * time.Second, KeepAlive: 30 * time.Second}).DialContext,
		TLSHandshakeTimeout:   10 * time.Second,
		MaxIdleConnsPerHost:   connections,
		IdleConnTimeout:       45 * time.Second,
		ExpectContinueTimeout: time.Second,
		DisableCompression:    true,
		ForceAttemptHTTP2:     true,
	}
}

func noRedirect(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }

// Client sends requests to the nodes of one server. It is safe for concurrent use.
type Client struct {
	opts    Options
	nodes   []*node
	turn    atomic.Uint32 // index of the next node, modulo the number of nodes
	headers [kinds]http.Header
	single  atomic.Bool // the server does not support batch produce
}

// New returns a client for the server at a URL such as "http://127.0.0.1:7942". For several nodes
// of one server, separate their URLs with commas. New opens no connection.
func New(server string, o Options) (*Client, error) {
	c := &Client{opts: o.withDefaults()}
	for text := range strings.SplitSeq(server, ",") {
		n, err := newNode(strings.TrimSpace(text))
		if err != nil {
			return nil, err
		}
		c.nodes = append(c.nodes, n)
	}
	switch {
	case strings.ContainsAny(c.opts.Name, "\r\n"):
		return nil, fmt.Errorf("client: Options.Name has a line break")
	case strings.Contains(o.Username, ":"):
		return nil, fmt.Errorf("client: Options.Username has a colon")
	case c.opts.Attempts < 1:
		return nil, fmt.Errorf("client: Options.Attempts is %d; it must be at least 1", o.Attempts)
	}
	for k := range c.headers {
		c.headers[k] = c.header(kind(k))
	}
	return c, nil
}

// kind is the type of a request's body.
type kind int

const (
	noBody kind = iota
	bytesBody
	jsonBody
	kinds
)

// header returns the headers for requests with a kind of body. All requests share them, so they
// must not be modified.
func (c *Client) header(k kind) http.Header {
	h := http.Header{"X-Narad-Client": {c.opts.Name}, "User-Agent": {c.opts.Name}}
	if c.opts.Username != "" || c.opts.Password != "" {
		login := base64.StdEncoding.EncodeToString([]byte(c.opts.Username + ":" + c.opts.Password))
		h["Authorization"] = []string{"Basic " + login}
	}
	switch k {
	case bytesBody:
		h["Content-Type"] = []string{"application/octet-stream"}
	case jsonBody:
		h["Content-Type"] = []string{"application/json"}
	}
	return h
}

// Close closes idle connections. It does not interrupt requests, and the client remains usable.
func (c *Client) Close() { c.opts.HTTP.CloseIdleConnections() }
