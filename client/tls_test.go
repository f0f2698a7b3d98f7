package client

import (
	"encoding/pem"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

// Both transports trust the CA file, and send nothing to a server that they cannot verify. (TLS-06)
func TestCAFile(t *testing.T) {
	web := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusAccepted)
	}))
	defer web.Close()
	path := filepath.Join(t.TempDir(), "ca.crt")
	text := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: web.Certificate().Raw})
	require.NoError(t, os.WriteFile(path, text, 0o600))

	for _, std := range []bool{false, true} {
		produce := func(caFile string) error {
			c, err := New(web.URL, Options{CAFile: caFile, Attempts: 1})
			require.NoError(t, err)
			defer c.Close()
			if std { // as with a proxy
				roots, err := readAuthorities(caFile)
				require.NoError(t, err)
				c.transport = newStdTransport(newHTTPClient(1, roots), newHeaders(c.opts))
			}
			return c.Produce(t.Context(), hello)
		}
		require.NoError(t, produce(path))
		var refused *Error
		require.ErrorAs(t, produce(""), &refused)
		require.ErrorContains(t, refused, "certificate")
		require.True(t, refused.Unsent)
	}

	for want, o := range map[string]Options{
		"cannot read the CA file":  {CAFile: path + ".missing"},
		"holds no PEM certificate": {CAFile: os.DevNull},
		"cannot be combined":       {CAFile: path, HTTP: web.Client()},
	} {
		_, err := New(web.URL, o)
		require.ErrorContains(t, err, want)
	}
	_, err := New(web.URL+",http://narad:7942", Options{CAFile: path})
	require.ErrorContains(t, err, "http://narad:7942 is not encrypted")
}
