//go:build unix

package certs

import (
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// Whatever takes the place of a file, Reload returns, and recovers afterwards. (TLS-03)
func TestStrangeFiles(t *testing.T) {
	root := issue(t, nil, year)
	first := issue(t, root, year)
	r := load(t, contents{first.certPEM, first.keyPEM, root.certPEM})
	for _, path := range []string{r.files.Cert, r.files.Key, r.files.CA} {
		for _, c := range []struct {
			want   string
			create func() error
		}{
			{"not a regular file", func() error { return syscall.Mkfifo(path, 0o600) }},
			{"not a regular file", func() error { return os.Symlink("/dev/zero", path) }},
			{"not a regular file", func() error { return os.Mkdir(path, 0o700) }},
			{"is larger than", func() error {
				return os.WriteFile(path, []byte(strings.Repeat("\n", MaxFileBytes+1)), 0o600)
			}},
		} {
			before := r.Current()
			require.NoError(t, os.Remove(path))
			require.NoError(t, c.create())
			_, err := r.Reload()
			require.ErrorContains(t, err, c.want)
			require.True(t, r.Failing())
			require.Same(t, before, r.Current())

			require.NoError(t, os.Remove(path))
			next := issue(t, root, year)
			write(t, r.files, contents{next.certPEM, next.keyPEM, root.certPEM})
			changed, err := r.Reload()
			require.NoError(t, err)
			require.True(t, changed)
			require.False(t, r.Failing())
		}
	}
}

// Without a CA file, an expired issuer counts only if every client needs it. (TLS-03)
func TestLoadValid(t *testing.T) {
	oldRoot := issue(t, nil, -time.Hour)
	middle, expired := issue(t, oldRoot, year), issue(t, oldRoot, -time.Hour)
	good, orphan := issue(t, middle, year), issue(t, expired, year)
	loadValid := func(chain, key string) error {
		files := load(t, contents{chain, key, oldRoot.certPEM}).files
		_, err := LoadValid(Files{Cert: files.Cert, Key: files.Key})
		return err
	}
	require.NoError(t, loadValid(good.certPEM, good.keyPEM))
	require.NoError(t, loadValid(good.certPEM+middle.certPEM+oldRoot.certPEM, good.keyPEM))
	require.ErrorContains(t, loadValid(expired.certPEM, expired.keyPEM), "tls.crt expired")
	require.ErrorContains(t, loadValid(orphan.certPEM+expired.certPEM, orphan.keyPEM), "an issuer of")
}
