package tracing

import (
	"encoding/pem"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

// A platform sets the general variables for its own collector, and the operator overrides them.
func TestVariablesForTracesTakePrecedence(t *testing.T) {
	type export struct{ path, token, encoding, body string }
	exports := make(chan export, 1)
	collect := http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		exports <- export{r.URL.Path, r.Header.Get("Token"), r.Header.Get("Content-Encoding"), string(body)}
	})
	plain, secure := httptest.NewServer(collect), httptest.NewTLSServer(collect)
	defer plain.Close()
	defer secure.Close()
	authority := filepath.Join(t.TempDir(), "ca.crt")
	block := &pem.Block{Type: "CERTIFICATE", Bytes: secure.Certificate().Raw}
	require.NoError(t, os.WriteFile(authority, pem.EncodeToMemory(block), 0o600))

	for name, env := range map[string]map[string]string{
		"http beside a certificate": {"TRACES_ENDPOINT": plain.URL + "/own", "CERTIFICATE": authority},
		"https beside insecure": {
			"TRACES_ENDPOINT": secure.URL + "/own", "TRACES_CERTIFICATE": authority, "INSECURE": "true",
		},
	} {
		t.Run(name, func(t *testing.T) {
			env["ENDPOINT"] = plain.URL
			env["PROTOCOL"], env["TRACES_PROTOCOL"] = "grpc", "http/protobuf"
			env["HEADERS"], env["TRACES_HEADERS"] = "token=general", "token=own"
			env["COMPRESSION"], env["TRACES_COMPRESSION"] = "gzip", "none"
			for setting, value := range env {
				t.Setenv("OTEL_EXPORTER_OTLP_"+setting, value)
			}
			t.Setenv("OTEL_RESOURCE_ATTRIBUTES", "service.name=own-queue")
			tracer, err := New("1", "a")
			require.NoError(t, err)
			_, span := tracer.provider.Tracer("test").Start(t.Context(), "span")
			span.End()
			require.NoError(t, tracer.Close())

			require.Len(t, exports, 1)
			got := <-exports
			require.Contains(t, got.body, "own-queue")
			require.Equal(t, export{"/own", "own", "", got.body}, got)
		})
	}
}
