//go:build unix

package main

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"narad/client"
	"narad/internal/testutil/testcluster"
	"narad/internal/testutil/testsize"
	"narad/sim/history"
	"narad/sim/live"
)

func TestMain(m *testing.M) { testcluster.Main(m) }

// deployment is real nodes with passwords and HTTPS, and a topic that is not the check's.
type deployment struct {
	*testcluster.Cluster
	t     *testing.T
	admin *client.Client
	login []string // the flags that reach it
}

const (
	adminPassword = "the password of a test"
	otherTopic    = "orders"
)

func serverBinary(t *testing.T) string {
	binary, err := testcluster.Binary()
	require.NoError(t, err)
	return binary
}

func deploy(t *testing.T, binary string, nodes int) *deployment {
	c, err := testcluster.New(testcluster.Config{
		Binary: binary, Dir: t.TempDir(), Nodes: nodes,
		Env: []string{"NARAD_SECURITY_ENABLED=true", "NARAD_ADMIN_PASSWORD=" + adminPassword},
	})
	require.NoError(t, err)
	t.Cleanup(c.Close)
	authority, certs := testcluster.NewAuthority(), t.TempDir()
	var urls, addresses []string
	c.UseHTTPS(certs, authority.ClientConfig())
	for _, n := range c.Nodes {
		host, _, _ := strings.Cut(n.API, ":")
		urls, addresses = append(urls, n.URL()), append(addresses, host)
	}
	require.NoError(t, authority.Write(certs, authority.Issue(time.Now().Add(time.Hour), addresses...)))
	require.NoError(t, testcluster.StartAll(c.Nodes...))

	servers, ca := strings.Join(urls, ","), filepath.Join(certs, "ca.crt")
	d := &deployment{Cluster: c, t: t}
	d.login = []string{"-s", servers, "-u", "admin", "-p", adminPassword, "--cacert", ca}
	d.admin, err = client.New(servers, client.Options{Username: "admin", Password: adminPassword, CAFile: ca})
	require.NoError(t, err)
	t.Cleanup(d.admin.Close)
	_, err = d.admin.CreateTopic(t.Context(), client.TopicSpec{Name: otherTopic})
	require.NoError(t, err)
	return d
}

// command returns a shell command that makes this process call do, because it owns the nodes.
func (d *deployment) command(do func() error) string {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if err := do(); err != nil {
			d.t.Error(err)
			w.WriteHeader(http.StatusInternalServerError)
		}
	}))
	d.t.Cleanup(server.Close)
	return "curl -fsS --noproxy '*' " + server.URL
}

func (d *deployment) flags(args ...string) *checkFlags {
	f := new(checkFlags)
	file := filepath.Join(d.t.TempDir(), "history.jsonl")
	args = append([]string{"-o", file, "--duration", "1s", "--interval", "3s", "--rate", "100"}, args...)
	require.NoError(d.t, parseInto(f, append(args, d.login...)))
	return f
}

// check runs the command, and requires that it leaves only the other topic behind.
func (d *deployment) check(f *checkFlags) (output string, status int) {
	var out strings.Builder
	status = f.recordAndJudge(&out)
	d.t.Log("\n" + out.String())
	d.requireOnlyOtherTopic()
	return out.String(), status
}

func (d *deployment) requireOnlyOtherTopic() {
	require.EventuallyWithT(d.t, func(t *assert.CollectT) { // a node may lag behind the deletions
		topics, err := d.admin.Topics(context.Background())
		require.NoError(t, err)
		require.Len(t, topics, 1)
		require.Equal(t, otherTopic, topics[0].Name)
	}, testcluster.Timeout, 100*time.Millisecond)
}

func TestCheckServerPassesThroughKillsAndRestarts(t *testing.T) {
	testsize.Require(t, testsize.Long)
	t.Parallel()
	d := deploy(t, serverBinary(t), 3)
	killed, stopped := d.Nodes[0], d.Nodes[1]
	f := d.flags(
		"--fault", "crash="+d.command(func() error { return errors.Join(killed.Kill(), killed.Start()) }),
		"--fault", "stop="+d.command(func() error { return errors.Join(stopped.Stop(), stopped.Start()) }),
		// On a busy machine leaders also change without a fault, which the check would report.
		"--replicas", testsize.Pick("1", "1", "1", "1,3"), "--slack", "2s")
	out, status := d.check(f)
	require.Equal(t, exitOK, status)
	require.Contains(t, out, "2 declared faults")
	require.NotRegexp(t, "never came up: .*(order|limit|delay|backoff)", out)

	var again strings.Builder
	require.Equal(t, exitOK, f.readAndJudge(&again), "the saved history")
}

func TestCheckServerFailsForAnUndeclaredLostVolume(t *testing.T) {
	testsize.Require(t, testsize.Long)
	t.Parallel()
	d := deploy(t, serverBinary(t), 3)
	n := d.Nodes[2]
	wipe := d.command(func() error { return errors.Join(n.Kill(), n.Wipe(), n.Start()) })
	// At any moment, dozens of this topic's messages are delayed or leased.
	out, status := d.check(d.flags("--fault", "none="+wipe, "--topics", "tracked", "--replicas", "1"))
	require.Equal(t, exitFailed, status)
	require.Regexp(t, `INV-02: .*\n(.* to .*\n)+hint: .*lose-disk`, out)
}

func TestCheckServerFailsForAPlantedLoss(t *testing.T) {
	testsize.Require(t, testsize.Soak) // it builds another server
	t.Parallel()
	work := t.TempDir()
	binary := filepath.Join(work, "narad")
	require.NoError(t, build("recovery-steps-over-a-hole", "./cmd/narad", binary, work))
	d := deploy(t, binary, 3)
	// The bug loses a partition's oldest open message at a restart, if the next one is acked. That is
	// so most of the time, and here each of three partitions has two restarts.
	restart := "stop=" + d.command(func() (err error) {
		for _, n := range d.Nodes {
			err = errors.Join(err, n.Stop(), n.Start(), n.AwaitReady())
		}
		return err
	})
	out, status := d.check(
		d.flags("--fault", restart, "--fault", restart, "--topics", "plain", "--replicas", "1"))
	require.Equal(t, exitFailed, status)
	require.Contains(t, out, "INV-02")
}

func TestCheckServerGivesNoVerdictAfterAFailedCommand(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	t.Parallel()
	d := deploy(t, serverBinary(t), 1)
	f := d.flags("--fault", "crash=false", "--interval", "0s")
	out, status := d.check(f)
	require.Equal(t, exitUsage, status)
	require.Empty(t, out)
	require.FileExists(t, f.file)
}

func TestCheckServerCleansUpAfterAnInterrupt(t *testing.T) {
	testsize.Require(t, testsize.Long)
	t.Parallel()
	d := deploy(t, serverBinary(t), 1)
	f := d.flags("--duration", "1h")
	require.NoError(t, f.logIn())
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	f.config.Progress = func(p live.Progress) {
		if p.Acked > 0 {
			interrupt()
		}
	}
	h, err := live.Record(ctx, f.config)
	require.NoError(t, err)
	d.requireOnlyOtherTopic()
	v := history.Check(h)
	require.Empty(t, v.Violations)
	require.Empty(t, v.Inconclusive(), "it has drained")
}

func TestCheckServerSaysWhatASecondInterruptLeavesBehind(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	// It is not parallel, because the signals reach every check in this process.
	d := deploy(t, serverBinary(t), 1)
	interrupt := d.command(func() error {
		// Signals of different kinds cannot be merged into one.
		return errors.Join(syscall.Kill(os.Getpid(), syscall.SIGINT), syscall.Kill(os.Getpid(), syscall.SIGTERM))
	})
	// The command fails in the end, which spares the test the drain.
	f := d.flags("--topics", "tracked", "--interval", "0s", "--fault", "none="+interrupt+"; sleep 2; false")
	require.NoError(t, f.logIn())
	h, err := f.recordTo(t.Context())
	require.Nil(t, h)
	require.Regexp(t, `rm --force \S+-tracked-1\n  narad topic rm --force \S+-dead-letters-1$`, err.Error())
	require.NoFileExists(t, f.file)
	d.requireOnlyOtherTopic() // this process goes on, so wait for the recording to end
}
