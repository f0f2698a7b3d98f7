package server

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/internal/metastore"
	"narad/internal/testutil/testsize"
	"narad/sim/simcluster"
)

func TestScheduleIsCheckedLikeAProduce(t *testing.T) {
	s := newSecured(t, settings{}, map[string][]metastore.Grant{
		"ann": slices.Concat(grant("create", "*"), grant("produce", "own*")),
	})
	const schema = `"schema":{"type":"object","required":["day"]}`
	for _, c := range []struct {
		method, path, body string
		status             int
		text               string
	}{
		{"POST", "", `{"name":"other","schedule":"@daily"}`, 403, "produce grant"},
		{"POST", "", `{"name":"other"}`, 201, ""},
		{"PATCH", "/other", `{"schedule":"@daily"}`, 403, "produce grant"},
		{"POST", "", `{"name":"own","schedule":"30 2 * *"}`, 400, "schedule must have minute"},
		{"POST", "", `{"name":"own","schedule":"@daily","time_zone":"Berlin"}`, 400, "IANA"},
		{"POST", "", `{"name":"own","schedule":"@daily",` + schema + `}`, 400, "schedule_payload"},
		{"POST", "", `{"name":"own","schedule":"@daily"}`, 201, `"tracked":true`},
		{"PATCH", "/own", `{` + schema + `}`, 400, "schedule_payload"},
		{"PATCH", "/own", `{"schedule_payload":"{\"day\":1}",` + schema + `}`, 200, ""},
		{"PATCH", "/own", `{"schedule_payload":"{}"}`, 400, "schedule_payload"},
		{"POST", "/other/schedule/run", "", 403, "produce grant"},
		{"POST", "/own/schedule/run?for=2020-01-01", "", 200, "schedule-2020-01-01T00:00:00Z"},
	} {
		r := s.by("ann", c.method, "/v1/topics"+c.path, c.body)
		require.Equal(t, c.status, r.status, "%s: %s", c.body, r.body)
		require.Contains(t, r.body, c.text)
	}
	require.Contains(t, s.by("ann", "GET", "/v1/schedules", "").body, "needs the read or the consume grant")
}

// SCH-01, SCH-02. The simulated clocks start at midnight UTC on 1 January 2026.
func TestScheduleInACluster(t *testing.T) {
	simcluster.Run(t, simcluster.Config{Nodes: 3}, func(c *simcluster.Cluster) {
		first := c.Leader()
		rest := c.Others(first)
		sendTo(t, first, "POST ", `{"name":"t","schedule":"*/2 * * * *"}`, 201)
		child := `{"name":"child","parent":"t","schedule":"@daily"}`
		require.Contains(t, sendTo(t, first, "POST ", child, 409), "schedule its parent")
		requireRun := func(at *simcluster.Member, minute string) {
			t.Helper()
			d, err := at.Consume("t", engine.AnyPartition, 3*time.Minute)
			require.NoError(t, err)
			require.Equal(t, "schedule-2026-01-01T00:"+minute+":00Z", d.ID)
			require.NoError(t, at.Ack(d))
			c.Sleep(5 * time.Second) // so that the ack is saved
		}

		first.Machine.JumpWall(time.Hour)
		requireRun(rest[0], "02")
		first.Machine.JumpWall(-2 * time.Hour)
		requireRun(rest[0], "04")
		first.Machine.JumpWall(time.Hour)

		// The partition of the node that is down gets no run.
		first.Kill()
		for _, minute := range []string{"06", "08", "10"} {
			requireRun(rest[0], minute)
		}
		body := sendTo(t, rest[0], "GET /t", "", 200)
		require.Contains(t, body, `"last_run":"2026-01-01T00:10:00Z","next_run":"2026-01-01T00:12:00Z"`)
		require.NotContains(t, body, "missed")

		rest[1].Kill()
		c.Sleep(4 * time.Minute)
		require.Contains(t, sendTo(t, rest[0], "GET /t", "", 200), "overdue")
		first.Start()
		requireRun(rest[0], "14")
		body = sendTo(t, rest[0], "GET /t", "", 200)
		require.Contains(t, body, "missed the run of 2026-01-01T00:12:00Z")
		require.Contains(t, body, "narad schedule run t --for 2026-01-01T00:12:00Z")

		// SCH-05: the node that is down may have the run. Making up for it ends the problem.
		const makeUp = "POST /t/schedule/run?for=2026-01-01T00:12"
		require.Contains(t, sendTo(t, rest[0], makeUp, "", 503), "earlier run")
		rest[1].Start()
		c.Sleep(20 * time.Second)
		sendTo(t, rest[1], makeUp, "", 200)
		require.Contains(t, sendTo(t, rest[0], makeUp, "", 409), "has had its run")
		requireRun(rest[0], "12")
		require.NotContains(t, sendTo(t, rest[0], "GET /t", "", 200), "missed")
	})
}

// SCH-04. The simulated clocks start at midnight UTC on 1 January 2026.
func TestOverlapInACluster(t *testing.T) {
	testsize.RequireUnlessRace(t, testsize.Medium)
	simcluster.Run(t, simcluster.Config{Nodes: 3}, func(c *simcluster.Cluster) {
		first := c.Leader()
		rest := c.Others(first)
		const settings = `"schedule":"* * * * *","overlap":"skip","partitions":3`
		sendTo(t, first, "POST ", `{"name":"single",`+settings+`}`, 201)
		sendTo(t, first, "POST ", `{"name":"copies","replicas":3,`+settings+`}`, 201)
		sleepUntil := func(d time.Duration) {
			c.Sleep(d - time.Duration(rest[0].Machine.Wall().UnixMilli())*time.Millisecond%time.Hour)
		}
		describe := func(topic string) string { return sendTo(t, rest[0], "GET /"+topic, "", 200) }

		// The leader has the only copy of the first run of single, and fails as the third is due.
		sleepUntil(3*time.Minute - time.Second)
		first.Kill()
		sleepUntil(3*time.Minute + 25*time.Second)
		require.Contains(t, describe("copies"), `"skipped_runs":2,`)
		require.Contains(t, describe("single"), `"last_run":"2026-01-01T00:01:00Z","next_run":"2026-01-01T00:03:00Z"`)

		// In doubt it runs. The next is skipped, whatever the node that is down may have.
		sleepUntil(4*time.Minute + 10*time.Second)
		body := describe("single")
		require.Contains(t, body, `"last_run":"2026-01-01T00:03:00Z"`)
		require.Contains(t, body, `"skipped_runs":2,"last_skipped_run":"2026-01-01T00:04:00Z"`)
		require.NotContains(t, body, "missed")
	})
}
