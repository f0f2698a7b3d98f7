package main

import (
	"crypto/x509"
	"io"
	"os"
	"os/exec"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/cmd/internal/login"
)

// Only a client of an HTTPS server pays for the built-in roots.
func TestRootCertificatesOnASystemWithoutAny(t *testing.T) {
	const missing = "/no/certificates"
	if os.Getenv("SSL_CERT_DIR") != missing { // a process loads its roots only once
		child := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$")
		child.Env = append(os.Environ(), "SSL_CERT_DIR="+missing, "SSL_CERT_FILE="+missing)
		out, err := child.CombinedOutput()
		require.NoError(t, err, "%s", out)
		return
	}
	hasRootsFor := func(server string) bool {
		_, err := (&app{stderr: io.Discard}).clientOf(login.Login{Server: server})
		require.NoError(t, err)
		roots, err := x509.SystemCertPool()
		require.NoError(t, err)
		return !roots.Equal(x509.NewCertPool())
	}
	require.False(t, hasRootsFor("http://127.0.0.1:7942"))
	require.True(t, hasRootsFor("https://127.0.0.1:7942"))
}
