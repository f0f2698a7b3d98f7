package load

import (
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/cluster"
	"narad/engine"
	"narad/env"
	"narad/internal/testutil/testcluster"
	"narad/internal/testutil/testsize"
	"narad/server"
	"narad/server/broker"
	"narad/sim/disk"
)

func TestMain(m *testing.M) { testcluster.Main(m) }

// host starts a real server. If set, spoil wraps its handler to tamper with requests or responses.
func host(t *testing.T, spoil func(http.Handler) http.Handler) *Server {
	t.Helper()
	// The runs are short, and one slow sync of a real disk could take all of one.
	e, err := engine.OpenCore("data", engine.Options{Env: env.OS().WithFS(disk.FS(disk.New(disk.Ordered)))})
	require.NoError(t, err)
	var h http.Handler = server.New(broker.New(cluster.NewSingleNode(e), broker.Options{}), server.Options{})
	if spoil != nil {
		h = spoil(h)
	}
	s := httptest.NewServer(h)
	t.Cleanup(func() {
		s.Close()
		require.NoError(t, e.Close())
	})
	return &Server{Host: strings.TrimPrefix(s.URL, "http://")}
}

// brief returns a short run for tests that ignore performance.
func brief(m Mode) Spec {
	return Spec{Mode: m, Clients: 4, Size: 200, Partitions: 3, Duration: 400 * time.Millisecond, Messages: 200}
}

func clean(t *testing.T, r Result) {
	t.Helper()
	require.Positive(t, r.Account.Accepted)
	require.Equal(t, r.Account.Accepted, r.Account.Delivered)
	require.Equal(t, "0", r.Account.lost())
	require.Zero(t, r.Account.Duplicates+r.Account.Strange+r.Account.Refused+r.Account.Unanswered)
	require.Positive(t, r.Messages())
}

// Every mode accounts for every message: over HTTP and embedded, singly and in batches, in closed
// and open loops.
func TestModes(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	s := host(t, nil)
	for _, mode := range []Mode{Produce, Drain, Full} {
		for _, batch := range []int{1, 10} {
			spec := brief(mode)
			spec.Batch = batch
			r, err := RunServer(spec, s)
			require.NoError(t, err)
			clean(t, r)
			r, err = RunEmbedded(spec, t.TempDir())
			require.NoError(t, err)
			clean(t, r)
			if mode == Produce {
				require.Positive(t, r.Syncs)
			}
		}
	}
	open := brief(Full)
	open.Rate, open.Elsewhere, open.Parked = 500, 20, 20
	r, err := RunServer(open, s)
	require.NoError(t, err)
	clean(t, r)
	require.Positive(t, r.Through.Count)
	r, err = RunEmbedded(open, t.TempDir())
	require.NoError(t, err)
	clean(t, r)
	r, err = RunServer(Spec{Mode: Idle, Elsewhere: 5, Duration: 10 * time.Millisecond}, s)
	require.NoError(t, err)
	require.Zero(t, r.Account.Accepted)
}

// The run fails if the server accepts a message but does not store it.
func TestLossIsSeen(t *testing.T) {
	testsize.RequireUnlessRace(t, testsize.Medium)
	old := stuckLimit
	stuckLimit = 2 * time.Second
	defer func() { stuckLimit = old }()
	n := 0
	s := host(t, func(h http.Handler) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if strings.HasSuffix(r.URL.Path, "/produce") {
				if n++; n == 1 {
					w.WriteHeader(http.StatusAccepted)
					return
				}
			}
			h.ServeHTTP(w, r)
		})
	})
	spec := brief(Produce)
	spec.Clients = 1
	r, err := RunServer(spec, s)
	require.ErrorContains(t, err, "1 of")
	require.Equal(t, r.Account.Accepted, r.Account.Delivered+1)

	// The drain failed, so neither the table nor the JSON may claim that nothing was lost.
	section := NewSection("")
	AddRow(&section, r)
	require.Equal(t, "unknown", section.Table.Rows[0][slices.Index(section.Table.Columns, "lost")])
	encoded, err := json.Marshal(r.Account)
	require.NoError(t, err)
	require.Contains(t, string(encoded), `"lost":null`)
}

// Redeliveries are counted. The test forces one by turning an ack into a nack.
func TestDuplicateIsCounted(t *testing.T) {
	var nacked atomic.Bool
	s := host(t, func(h http.Handler) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if strings.HasSuffix(r.URL.Path, "/ack") && !nacked.Swap(true) {
				r.URL.RawQuery += "&extend=0"
			}
			h.ServeHTTP(w, r)
		})
	})
	spec := brief(Full)
	// Run long enough for the redelivery to reach a consumer.
	spec.Clients, spec.Partitions, spec.Duration = 2, 3, 300*time.Millisecond
	r, err := RunServer(spec, s)
	require.NoError(t, err)
	require.EqualValues(t, 1, r.Account.Duplicates)
}

// A rejected request fails the run.
func TestRefusal(t *testing.T) {
	s := host(t, func(h http.Handler) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if strings.HasSuffix(r.URL.Path, "/produce") {
				http.Error(w, "no", http.StatusInternalServerError)
				return
			}
			h.ServeHTTP(w, r)
		})
	})
	_, err := RunServer(brief(Produce), s)
	require.ErrorContains(t, err, "a produce got status 500")
}

func TestValidate(t *testing.T) {
	require.NoError(t, brief(Full).Validate())
	for _, s := range []Spec{
		{Mode: "x"}, {Mode: Full, Clients: 1}, {Mode: Produce, Clients: -1}, {Mode: Produce, Batch: 1001}, {Mode: Produce, Size: 2 << 20},
		{Mode: Produce, Rate: -1}, {Mode: Drain, Rate: 1}, {Mode: Full, Parked: -1},
	} {
		require.Error(t, s.Validate(), "%+v", s)
	}
	_, err := Remote("ftp://x")
	require.Error(t, err)
}

// In an open loop, a stall counts towards the latency of every message that was due during it.
func TestOpenLoop(t *testing.T) {
	s := newSchedule(Spec{Rate: 1000, Batch: 1}, now())
	first := s.next(now())
	require.Equal(t, first+int64(time.Millisecond), s.next(now()))
	require.Equal(t, first+int64(2*time.Millisecond), s.next(now()))
	require.Nil(t, newSchedule(Spec{Batch: 1}, now()))
	p := &producer{history: new(history), phase: new(phase), schedule: s, batch: 1, template: produceTemplate("h", "t", 1, 0)}
	p.phase.produce.Store(true)
	p.phase.measuring.Store(true)
	s.start -= int64(time.Second) // the producer is a second late
	request, _ := p.next()
	require.NotNil(t, request)
	require.NoError(t, p.reply(response{status: 202}))
	require.GreaterOrEqual(t, p.samples.produce[0], int64(900*time.Millisecond))
}

// StartNarad starts the real binary and can read its CPU time.
func TestProcess(t *testing.T) {
	testsize.Require(t, testsize.Long)
	path, err := testcluster.Binary()
	require.NoError(t, err)
	s, err := StartNarad(path, t.TempDir())
	require.NoError(t, err)
	r, err := RunServer(brief(Full), s)
	require.NoError(t, err)
	clean(t, r)
	_, known := s.CPU()
	_, err = os.Stat("/proc/self/stat")
	require.Equal(t, err == nil, known)
	if before := OwnCPU(); known {
		own, _ := processCPU(os.Getpid())
		// Allow slack, because the kernel measures the two values differently.
		require.LessOrEqual(t, before*4/5, own)
		require.LessOrEqual(t, own, OwnCPU()*6/5)
		_, known = processCPU(1 << 22) // larger than any process ID
		require.False(t, known)
	}
	require.NoError(t, s.Stop())
	_, err = StartNarad(path, t.TempDir(), "--no-such-flag")
	require.ErrorContains(t, err, "no-such-flag")
}

func TestProcessWithTLS(t *testing.T) {
	testsize.Require(t, testsize.Long)
	path, err := testcluster.Binary()
	require.NoError(t, err)
	s, err := StartNaradTLS(path, t.TempDir())
	require.NoError(t, err)
	r, err := RunServer(brief(Full), s)
	require.NoError(t, errors.Join(err, s.Stop()))
	clean(t, r)
}

// A burst ends on time, whether or not the producers have kept up with it.
func TestScheduleWithBurst(t *testing.T) {
	const ms = int64(time.Millisecond)
	dues := func(askedAt ...int64) (list []int64) {
		s := newSchedule(Spec{Rate: 100, Batch: 1, Burst: Burst{1000, 3 * time.Millisecond}}, 0)
		for _, at := range askedAt {
			list = append(list, s.next(at*ms)/ms)
		}
		return list
	}
	require.Equal(t, []int64{0, 1, 2, 3, 13}, dues(0, 0, 1, 2, 3))
	require.Equal(t, []int64{0, 3, 13}, dues(0, 4, 5))
}
