package main

import (
	"crypto/x509"
	"os"
	"os/exec"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestRootCertificatesOnASystemWithoutAny(t *testing.T) {
	const missing = "/no/certificates"
	if os.Getenv("SSL_CERT_DIR") != missing { // a process loads its roots only once
		child := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$")
		child.Env = append(os.Environ(), "SSL_CERT_DIR="+missing, "SSL_CERT_FILE="+missing)
		out, err := child.CombinedOutput()
		require.NoError(t, err, "%s", out)
		return
	}
	roots, err := x509.SystemCertPool()
	require.NoError(t, err)
	require.False(t, roots.Equal(x509.NewCertPool()))
}
