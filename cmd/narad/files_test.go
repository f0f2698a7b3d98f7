package main

import (
	"encoding/pem"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/text/encoding/unicode"

	"narad/cmd/internal/login"
	"narad/internal/testutil/testcluster"
)

// Each kind of file gives the result of the clean file however it was saved, or is refused with its
// name and the cause.
func TestFilesAsPeopleSaveThem(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, login.ContextsFile) // the only file whose name matters
	server := served(t)
	require.Equal(t, exitOK, narad("", "topic", "add", "jobs", server).status)
	wantsPassword := newRecorder(t, always(http.StatusOK, `{"topics":[]}`))
	secure := httptest.NewTLSServer(newHandler(t))
	t.Cleanup(secure.Close)
	authority := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: secure.Certificate().Raw})
	pair := testcluster.NewAuthority().Issue(time.Now().Add(time.Hour))

	kinds := []struct {
		name, clean string
		args, env   string // in which FILE stands for the file
		isPassword  bool
	}{
		{name: "configuration", clean: "{\"log\":\n{\"level\":\"warn\"}}\n",
			args: "serve --check-config --config FILE"},
		{name: "admin password", clean: strings.Repeat("p", 72) + "\n", isPassword: true,
			args: "serve --check-config", env: "NARAD_ADMIN_PASSWORD_FILE=FILE"},
		{name: "password", clean: "secret\n", isPassword: true,
			args: "topic ls -u ann -s " + wantsPassword.url, env: "NARAD_PASS_FILE=FILE"},
		{name: "certificate and key", clean: pair.Cert + pair.Key,
			args: "serve --check-config", env: "NARAD_HTTP_TLS_CERT_FILE=FILE NARAD_HTTP_TLS_KEY_FILE=FILE"},
		{name: "authority", clean: string(authority), args: "topic ls --cacert FILE -s " + secure.URL},
		{name: "topics", clean: "topics:\n  a:\n    retention: 1d\n", args: "apply --dry-run -f FILE " + server},
		{name: "topics at the start", clean: "topics:\n  a:\n    retention: 1d\n",
			args: "serve --check-config", env: "NARAD_TOPIC_FILE=FILE"},
		{name: "schema", clean: "{\n\"type\": \"object\"}\n", args: "topic edit jobs --schema @FILE " + server},
		{name: "messages", clean: "{\"payload\":{}}\n{\"payload\":{}}\n",
			args: "message import jobs --dry-run -f FILE " + server},
		{name: "contexts", clean: "{\"contexts\":\n{\"a\":{\"server\":\"http://a.example\"}}}\n",
			args: "ctx ls", env: "NARAD_CONFIG_DIR=" + dir},
	}
	for _, kind := range kinds {
		t.Run(kind.name, func(t *testing.T) {
			t.Setenv("NARAD_DATA_DIR", t.TempDir())
			for variable := range strings.FieldsSeq(kind.env) {
				name, value, _ := strings.Cut(variable, "=")
				t.Setenv(name, strings.ReplaceAll(value, "FILE", path))
			}
			run := func() result {
				return narad("", strings.Fields(strings.ReplaceAll(kind.args, "FILE", path))...)
			}
			with := func(text string) result {
				require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
				return run()
			}
			requireRefused := func(r result, cause string) {
				t.Helper()
				require.NotEqual(t, exitOK, r.status, cause)
				require.Contains(t, r.stderr, path)
				require.Regexp(t, cause, r.stderr)
			}
			endingIn := func(end string) string { return strings.ReplaceAll(kind.clean, "\n", end) }

			want := with(kind.clean)
			require.Equal(t, exitOK, want.status, want.stderr)
			require.Equal(t, want, with("\ufeff"+kind.clean))
			require.Equal(t, want, with(endingIn("\r\n")))
			require.Equal(t, want, with("\n"+endingIn("\n\n")))
			if kind.isPassword {
				requireRefused(with(endingIn(" \n")), "has a space")
			} else {
				require.Equal(t, want, with(endingIn(" \n")))
			}

			for _, mark := range []unicode.BOMPolicy{unicode.UseBOM, unicode.IgnoreBOM} {
				text, err := unicode.UTF16(unicode.LittleEndian, mark).NewEncoder().String(kind.clean)
				require.NoError(t, err)
				requireRefused(with(text), "line 1.*UTF-16")
			}
			requireRefused(with("\ncaf\xe9\n"+kind.clean), "line 2.*not UTF-8")

			require.NoError(t, os.WriteFile(path, nil, 0o600))
			if runtime.GOOS != "windows" { // where the file would not be sparse
				require.NoError(t, os.Truncate(path, 2<<30))
				requireRefused(run(), "(larger|longer) than")
			}
		})
	}
}

type zeros struct{}

func (zeros) Read(b []byte) (int, error) {
	clear(b)
	return len(b), nil
}

func TestEndlessInputIsRefused(t *testing.T) {
	server := served(t)
	require.Equal(t, exitOK, narad("", "topic", "add", "jobs", server).status)
	for _, command := range []string{
		"pub jobs -", "apply -f -", "topic edit jobs --schema -", "message import jobs",
		"topic ls -u ann --password-stdin",
	} {
		var out strings.Builder
		require.Equal(t, exitFailed, run(append(strings.Fields(command), server), zeros{}, &out, &out), command)
		require.Regexp(t, `\d{4,} bytes`, out.String(), command)
	}
}

func TestPubReadsItsInputAsBytes(t *testing.T) {
	server, _ := servedDirectly(t)
	require.Equal(t, exitOK, narad("", "topic", "add", "jobs", server).status)
	const job = "\ufeffthe job \r\n"
	path := filepath.Join(t.TempDir(), "job")
	require.NoError(t, os.WriteFile(path, []byte(job), 0o600))
	for _, r := range []result{
		narad(job, "pub", "jobs", "-", server), narad("", "pub", "jobs", "@"+path, server),
		narad("-", "pub", "jobs", server), narad("@ann", "pub", "jobs", server),
	} {
		require.Equal(t, exitOK, r.status, r.stderr)
	}
	var payloads []string
	for _, line := range exportedLines(t, server, "jobs") {
		payloads = append(payloads, string(line.Payload))
	}
	require.ElementsMatch(t, []string{job, job, "-", "@ann"}, payloads)
}

func TestNewPasswordMustBeUTF8(t *testing.T) {
	server := served(t)
	require.Contains(t, narad("", "user", "add", "ann", "--user-password=caf\xe9", server).stderr, "not UTF-8")
	require.Contains(t, narad("caf\xe9\n", "user", "add", "ann", "--user-password-stdin", server).stderr, "not UTF-8")
}
