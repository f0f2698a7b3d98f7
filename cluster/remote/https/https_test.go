package https

import (
	"encoding/pem"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/cluster/remote"
	"narad/internal/metastore"
)

// Wildcards must be matched against the parsed host, or an IPv6 zone can pass for an allowed one.
func TestURLs(t *testing.T) {
	open := Policy{Ports: []string{"443"}, Addresses: []netip.Prefix{netip.MustParsePrefix("10.1.0.0/16")}}
	for _, good := range []string{"a.example", "a.example:443/narad/", "10.1.2.3", "203.0.113.1"} {
		require.NoError(t, open.checkURL("https://"+good))
	}
	for _, bad := range []string{
		"", "u:hidden@a.example", "a.example?x", "a.example#", "a.example:22", "127.0.0.1", "10.2.0.1",
		"169.254.169.254", "100.100.100.200", "0.0.0.0", "[::1]", "[::ffff:100.64.0.1]", "[fd00::1]",
		"[64:ff9b::7f00:1]", "[2002::1%25x]", strings.Repeat("a", maxURLBytes),
	} {
		err := open.checkURL("https://" + bad)
		require.Error(t, err, bad)
		require.NotContains(t, err.Error(), "hidden")
	}
	require.Error(t, open.checkURL("http://a.example"))
	open.Hosts = []string{"a.example", "*.b.example", "*.i.example", "*.113.1", "2a00:0::2"}
	for host, good := range map[string]bool{
		"A.example": true, "x.b.example": true, "x.b.example.": true, "[2A00::2]": true,
		"xb.example": false, ".b.example": false, "[2a00::1%25.b.example]": false,
		"x.İ.example": false, "203.0.113.1": false,
	} {
		require.Equal(t, good, open.checkURL("https://"+host) == nil, host)
	}
}

func TestRequests(t *testing.T) {
	s := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/silent" {
			<-r.Context().Done()
			panic(http.ErrAbortHandler)
		}
		w.Header().Set("Retry-After", "7")
		w.Header().Set("Location", "/elsewhere")
		w.WriteHeader(http.StatusTemporaryRedirect)
		io.WriteString(w, r.RemoteAddr)
	}))
	s.Config.ErrorLog = log.New(io.Discard, "", 0)
	s.StartTLS()
	defer s.Close()
	port := s.URL[strings.LastIndex(s.URL, ":")+1:]
	policy := Policy{Ports: []string{port}, Addresses: []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}}
	ca := string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: s.Certificate().Raw}))
	far := &metastore.Remote{URL: s.URL, CAPEM: ca, Limits: metastore.DefaultRemoteLimits}
	connect := func() remote.Conn {
		c, err := policy.Connect(far)
		require.NoError(t, err)
		t.Cleanup(c.Close)
		return c
	}
	get := func(c remote.Conn, path string) (remote.Response, *remote.Failure) {
		do, cancel := c.Prepare(remote.Request{Path: path})
		defer cancel()
		r, err := do()
		f, _ := err.(*remote.Failure)
		return r, f
	}

	c := connect()
	first, f := get(c, "/")
	require.Nil(t, f)
	require.Equal(t, http.StatusTemporaryRedirect, first.Status)
	require.Equal(t, 7*time.Second, first.RetryAfter)
	c.(*conn).since = time.Time{}
	second, _ := get(c, "/")
	require.NotEqual(t, first.Body, second.Body, "an old connection was used")
	c.(*conn).limits.RequestTimeoutMs = 20
	_, f = get(c, "/silent")
	require.True(t, f.TimedOut)

	far.CAPEM = ""
	_, f = get(connect(), "/")
	require.Equal(t, remote.TLSFailed, f.Class)
	far.URL, policy.Addresses = "https://localhost:"+port, nil
	_, f = get(connect(), "/")
	require.Equal(t, remote.DestinationRefused, f.Class)
	for _, far.CAPEM = range []string{" ", ca + "x", strings.Repeat(ca, maxCertificates+1)} {
		_, err := policy.Connect(far)
		require.ErrorContains(t, err, "ca_pem")
	}
}
