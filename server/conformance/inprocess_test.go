package conformance

import (
	"context"
	"fmt"
	"io/fs"
	"net"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/crypto/bcrypt"

	"narad/cluster/node"
	"narad/internal/certs"
	"narad/internal/metastore"
	"narad/internal/testutil/testcluster"
	"narad/internal/testutil/testsize"
	"narad/server"
	"narad/server/broker"
	"narad/server/broker/auth"
	"narad/server/internal/httpfront"
)

// serve runs a server in this process, with security off.
func serve(t *testing.T, o broker.Options) string {
	return "http://" + serveNode(t, o, server.Options{}, false)
}

func serveNode(t *testing.T, o broker.Options, front server.Options, secured bool) string {
	t.Helper()
	e, err := node.Open(t.TempDir(), node.Options{})
	require.NoError(t, err)
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	if secured {
		a, err := auth.New(e.Metastore(), auth.Options{Cost: bcrypt.MinCost})
		require.NoError(t, err)
		hash, err := a.Hash(ctx, "", adminPassword)
		require.NoError(t, err)
		require.NoError(t, e.Metastore().CreateUser(metastore.User{Name: auth.RootName, PasswordHash: hash, Root: true}))
		o.Users = a
	}
	o.Children = e.Fanout
	s := server.New(broker.New(e, o), front)
	go func() { done <- s.Serve(ctx, ln) }()
	t.Cleanup(func() {
		cancel()
		require.NoError(t, <-done)
		require.NoError(t, e.Close())
	})
	return ln.Addr().String()
}

func TestInProcess(t *testing.T) {
	require.NotZero(t, runAll(t, Target{URL: serve(t, broker.Options{}), Features: []string{"open"}, Client: described(t)}))
}

// The children-rights case checks Q-85.
func TestInProcessSecured(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	url := "http://" + serveNode(t, broker.Options{}, server.Options{}, true)
	require.NotZero(t, runAll(t, Target{URL: url, User: auth.RootName, Password: adminPassword, Features: []string{"secured"}, Client: described(t)}))
}

func TestInProcessOverTLS(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	ca, dir := testcluster.NewAuthority(), t.TempDir()
	require.NoError(t, ca.Write(dir, ca.Issue(time.Now().Add(time.Hour))))
	files, err := certs.LoadValid(certs.Files{Cert: dir + "/tls.crt", Key: dir + "/tls.key"})
	require.NoError(t, err)
	client := described(t)
	client.Transport.(*validator).TLSClientConfig = ca.ClientConfig()
	secure := server.Options{Listener: httpfront.Options{TLS: files}}
	url := "https://" + serveNode(t, broker.Options{}, secure, false)
	require.NotZero(t, runAll(t, Target{URL: url, Features: []string{"open"}, Client: client}))
}

func TestInProcessSmallCaps(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	url := serve(t, broker.Options{MaxConsumesPerIdentity: 2, MaxProducesPerIdentity: 2, MaxBatchBodyBytes: 1})
	require.NoError(t, Run(t.Context(), Target{URL: url, Features: []string{"small-caps"}, Client: described(t)}, caseNamed(t, "caps")))
}

// The cases cover every route and every documented status, except those that need another node
// (421, 502), a failing disk (500) or a disconnected client (499).
func TestCasesAreComplete(t *testing.T) {
	var asked []string
	statuses := map[int]bool{}
	for _, s := range loadCases(t) {
		for _, step := range s.Steps {
			statuses[step.Expect.Status] = true
			line, _, _ := strings.Cut(step.Do, "?")
			asked = append(asked, line)
		}
	}
	for _, pattern := range server.Routes() {
		require.True(t, slices.ContainsFunc(asked, func(line string) bool { return fits(pattern, line) }), "no fixture asks for %s", pattern)
	}
	for _, status := range []int{200, 201, 202, 204, 400, 404, 405, 409, 410, 412, 413, 415, 429, 431, 503} {
		require.True(t, statuses[status], "no fixture expects %d", status)
	}
}

// fits reports whether a request line matches a pattern like "GET /v1/topics/{topic}".
func fits(pattern, line string) bool {
	p, l := strings.Split(pattern, "/"), strings.Split(line, "/")
	if len(p) != len(l) {
		return false
	}
	for i := range p {
		if p[i] != l[i] && !strings.HasPrefix(p[i], "{") {
			return false
		}
	}
	return true
}

// Run reports every kind of mismatch between a case and the responses.
func TestRunReportsMismatches(t *testing.T) {
	target := Target{URL: serve(t, broker.Options{}), Features: []string{"open"}}
	create := `{"do": "POST /v1/topics", "json": {"name": "${t}"}, "expect": {"status": 201, "json": %s}}`
	for _, c := range []struct{ step, want string }{
		{`{"do": "GET /healthz", "expect": {"status": 204}}`, "status 200, not 204"},
		{`{"do": "GET /healthz", "expect": {"status": 200, "json": {"status": "fine"}}}`, `body.status is "ok"`},
		{`{"do": "GET /healthz", "expect": {"status": 200, "json": {"state": "<any>"}}}`, "body.state is missing"},
		{`{"do": "GET /healthz", "expect": {"status": 200, "json": {"status": "<absent>"}}}`, "body.status is present"},
		{`{"do": "GET /healthz", "expect": {"status": 200, "json": {"status": "<int>"}}}`, `not "<int>"`},
		{`{"do": "GET /healthz", "expect": {"status": 200, "json": ["ok"]}}`, "not an array of 1"},
		{`{"do": "GET /healthz", "expect": {"status": 200, "headers": {"X-Missing": "x"}}}`, "header X-Missing is missing"},
		{`{"do": "GET /healthz", "expect": {"status": 200, "headers": {"Content-Type": null}}}`, "header Content-Type is present"},
		{`{"do": "GET /healthz", "expect": {"status": 200, "headers": {"Content-Type": "text/html"}}}`, "not \"text/html\""},
		{`{"do": "GET /healthz", "expect": {"status": 200, "text": "ok"}}`, "the body is not"},
		{`{"do": "GET /nowhere", "expect": {"status": 404}}`, "not application/json"},
		{`{"do": "GET /v1/topics/${t}", "expect": {"status": 404, "plain": true}}`, "not text/plain"},
		{`{"do": "GET /v1/topics/${lost}", "expect": {"status": 404}}`, "no earlier step has saved ${lost}"},
		{fmt.Sprintf(create, `{"partitions": 4}`), "body.partitions is 3"},
		{fmt.Sprintf(create, `{"id": "/^x/"}`), "body.id is"},
		{fmt.Sprintf(create, `{"created_at": "<handle>"}`), "body.created_at is"},
		{`{"do": "GET /healthz", "expect": {"status": 200}, "save": {"x": "nothing.0"}}`, "the response has no nothing.0"},
		{`{"do": "GET /v1/topics/${t}/consume", "park": true, "expect": {"status": 200}}`, "parked request: status 404"},
	} {
		loaded, err := Load(oneFile(`{"steps": [` + c.step + `]}`))
		require.NoError(t, err, c.step)
		require.ErrorContains(t, Run(t.Context(), target, loaded[0]), c.want, c.step)
	}
	for _, bad := range []string{`{`, `{"steps": [{}]}`, `{"step": []}`, `{"steps": [{"do": "GET", "expect": {"status": 200}}]}`} {
		_, err := Load(oneFile(bad))
		require.Error(t, err, bad)
	}
	require.ErrorIs(t, Run(t.Context(), target, Case{Needs: []string{"secured"}}), ErrSkipped)
}

// oneFile returns a directory with one fixture.
func oneFile(text string) fs.FS { return fstest.MapFS{"case.json": {Data: []byte(text)}} }
