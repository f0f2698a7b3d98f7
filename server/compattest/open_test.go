package compattest

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"narad/engine"
	"narad/engine/age"
	records "narad/internal/record"
	"narad/internal/testutil/testsize"
	"narad/server/backup/messagefile"
	"narad/server/config"
	"narad/server/daemon"
)

// patience bounds each wait, in virtual time. It allows for two rounds of the retention in closed logs.
const patience = 12 * time.Minute

// downtime is how long after it was written an archive is first opened.
const downtime = 10 * time.Second

// TestStoredData opens each archive a moment after it was written, and again a month later. It also
// restores the archive's backup.
func TestStoredData(t *testing.T) {
	paths := must(filepath.Glob("testdata/*/*.tar.zst"))
	require.NotEmpty(t, paths)
	startDecompressor(t)
	for _, path := range paths {
		name := strings.TrimSuffix(strings.TrimPrefix(filepath.ToSlash(path), "testdata/"), ".tar.zst")
		t.Run(name, func(t *testing.T) {
			if !strings.HasSuffix(name, "node-killed") {
				testsize.Require(t, testsize.Medium)
			}
			t.Parallel()
			dir, rec := unpack(t, path)
			checkExport(t, filepath.Join(dir, exportFile), rec.Open[exportedTopic])
			now := time.Now()
			synctest.Test(t, func(t *testing.T) {
				time.Sleep(time.Until(now)) // a bubble starts in 2000
				soon := clockAt(rec.Written.Add(downtime))
				if rec.Topics != nil {
					checkLibrary(t, dir, rec, soon)
				}
				serve(t, dir, rec, soon, checkUnchanged)
				// These files keep the time for which a node was down from counting as age.
				for _, mark := range must(filepath.Glob(filepath.Join(dir, "*", "data", age.MarkName))) {
					require.NoError(t, os.Remove(mark))
				}
				serve(t, dir, rec, clockAt(rec.Written.Add(30*day)), checkDelivery)

				if saved := filepath.Join(dir, backupDir); isDir(saved) {
					restore := func(a *api, rec *record) { checkRestore(a, rec, saved) }
					serve(t, t.TempDir(), rec, clockAt(rec.Written.Add(downtime)), restore)
				}
			})
		})
	}
}

// startDecompressor has the process's one decompressor make its channels outside any bubble.
func startDecompressor(t *testing.T) {
	var w records.FrameWriter
	w.Reset(nil, 0, records.CodecZstd)
	w.Add(make([]byte, 4096))
	_, _, err := records.ParseFrame(must(w.Finish()))
	require.NoError(t, err)
}

// serve runs an archive's nodes for the duration of check.
func serve(t *testing.T, dir string, rec *record, c *clock, check func(*api, *record)) {
	var wires network
	transport := &http.Transport{
		DialContext: func(ctx context.Context, _, addr string) (net.Conn, error) { return wires.dial(ctx, addr) },
	}
	ctx, stop := context.WithCancel(t.Context())
	var nodes errgroup.Group
	defer func() {
		transport.CloseIdleConnections()
		stop()
		assert.NoError(t, nodes.Wait())
		time.Sleep(time.Minute) // a bubble must not end before the timeouts of closed connections
	}()

	apis := make([]*api, max(len(rec.Peers), 1))
	for i := range apis {
		id, ip := fmt.Sprint("n", i+1), fmt.Sprint("127.0.0.", i+1)
		a := &api{t, &http.Client{Transport: transport}, ip + ":7942", ip + ":9324", rec.Key, c.time}
		apis[i] = a
		own := []string{
			"NARAD_DATA_DIR=" + filepath.Join(dir, id, "data"),
			"NARAD_HTTP_ADDR=" + a.native, "NARAD_SQS_ADDR=" + a.sqs,
		}
		if rec.Peers != nil {
			own = append(own, "NARAD_CLUSTER_PEERS="+strings.Join(rec.Peers, ","),
				"NARAD_CLUSTER_ADDR="+strings.TrimPrefix(rec.Peers[i], id+"@"))
		}
		o := daemon.Options{
			Config: must(config.Load(config.Sources{Hostname: id, Environ: slices.Concat(environ, own)})),
			Logger: slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelWarn})).With("node", id),
			Host: daemon.Host{
				Listen: wires.listen, Dial: wires.dial, Env: c.env(),
				// No virtual time passes during a node's own I/O, but it does during another test's.
				IOProgress: func() uint64 { return uint64(time.Now().UnixNano()) },
			},
		}
		nodes.Go(func() error { return daemon.Run(ctx, o) })
	}
	for _, a := range apis {
		await(t, time.Minute, func() error {
			_, err := a.send(exchange{Request: "GET /readyz"})
			return err
		})
	}
	check(apis[len(apis)-1], rec)
}

// checkUnchanged checks the state of each open message, and repeats the recorded exchanges.
func checkUnchanged(a *api, rec *record) {
	for _, topic := range slices.Sorted(maps.Keys(rec.Open)) {
		if rec.Owed[topic] == nil { // its list cannot be complete
			await(a.t, time.Minute, func() error { return checkOpen(a, topic, rec.Open[topic]) })
		}
	}
	for _, e := range slices.Concat(rec.Exchanges, rec.Restorable) {
		assert.NoError(a.t, a.repeat(e))
	}
	if rec.Owed != nil { // the nodes can still decrypt the remote's password
		ready := slices.Repeat([]any{object{"state": "ready"}}, max(len(rec.Peers), 1))
		assert.NoError(a.t, contains(a.do("GET /v1/remotes/offsite", nil)["nodes"], ready, "nodes"))
	}
}

// checkOpen compares a topic's list of messages with want.
func checkOpen(a *api, topic string, want map[string]object) error {
	request := "GET /v1/topics/" + topic + "/messages?complete=true&payload=whole&limit=100"
	page, err := a.send(exchange{User: admin, Request: request})
	if err != nil {
		return err
	}
	whole := object{"unavailable_partitions": []any{}, "omissions": []any{}, "next_page_token": ""}
	if err := contains(page, whole, topic); err != nil {
		return err
	}

	const slack = 5 * time.Second
	mayBeLate := slack
	if strings.HasPrefix(topic, "replicated") {
		// All replicas were down, and a new leader may take that time for a difference of clocks.
		mayBeLate += downtime + time.Minute
	}

	var payloads []string
	for _, item := range page.(object)["messages"].([]any) {
		got := item.(object)
		payload, _ := got["payload_text"].(string)
		payloads = append(payloads, payload)
		fields := object{"failures": 0.0}
		maps.Copy(fields, want[payload])
		if text, delayed := fields["due"].(string); delayed {
			due := a.now().Add(time.Duration(got["due_in_ms"].(float64)) * time.Millisecond)
			if late := due.Sub(must(time.Parse(time.RFC3339, text))); -slack < late && late < mayBeLate {
				got["due"] = text
			} else {
				got["due"] = due
			}
		}
		if err := contains(got, fields, topic+" "+payload); err != nil {
			return err
		}
	}
	slices.Sort(payloads)
	if wanted := slices.Sorted(maps.Keys(want)); !slices.Equal(payloads, wanted) {
		return fmt.Errorf("%s has %q, not %q", topic, payloads, wanted)
	}
	return nil
}

// checkDelivery runs when every delay, lease and retention has passed. The messages of SQS queues,
// and of plain topics with a retention, must expire. All others must be delivered, once.
func checkDelivery(a *api, rec *record) {
	for _, topic := range slices.Sorted(maps.Keys(rec.Open)) {
		settings, expiring := a.do("GET /v1/topics/"+topic, nil), slices.Contains(rec.Expiring, topic)
		if settings["tracked"] == true {
			assert.Equal(a.t, expiring, settings["expire"] == true, "whether %s expires", topic)
		}
		// Replicas also keep track of each other's clocks, and do not trust one that has jumped.
		if expiring && settings["replicas"] != 3.0 {
			await(a.t, patience, func() error { return checkOpen(a, topic, nil) })
		}
	}
	a.do("POST /v1/topics/paused/resume", nil)
	if rec.Owed != nil {
		a.do("POST /v1/topics/parent/children/child-paused/resume", nil)
	}
	for _, topic := range slices.Sorted(maps.Keys(rec.Open)) {
		if slices.Contains(rec.Expiring, topic) {
			continue
		}
		if a.do("GET /v1/topics/"+topic, nil)["fanout_only"] == true { // it refuses consumes
			a.do("PATCH /v1/topics/"+topic, object{"fanout_only": false})
		}
		want := slices.AppendSeq(rec.Owed[topic], maps.Keys(rec.Open[topic]))
		var got []string
		for {
			wait := "1s"
			if len(got) < len(want) {
				wait = "10s"
			}
			m := a.do("GET /v1/topics/"+topic+"/consume?wait="+wait, nil)
			if m == nil {
				break
			}
			payload, isText := m["payload"].(string)
			if !isText {
				payload = string(must(json.Marshal(m["payload"])))
			}
			got = append(got, payload)
			a.do("POST /v1/topics/"+topic+"/ack?receipt_handle="+url.QueryEscape(m["receipt_handle"].(string)), nil)
		}
		assert.ElementsMatch(a.t, want, got, topic)
	}
}

// checkLibrary opens the data with the library, and compares the topics' settings.
func checkLibrary(t *testing.T, dir string, rec *record, c *clock) {
	e, err := engine.Open(filepath.Join(dir, "n1", "data"), engine.Options{Env: c.env()})
	require.NoError(t, err)
	topics, err := e.Topics(t.Context(), "", 100)
	require.NoError(t, errors.Join(err, e.Close()))
	var got any
	require.NoError(t, json.Unmarshal(must(json.Marshal(topics)), &got))
	require.NoError(t, contains(got, rec.Topics, "topics"))
}

// checkExport reads an export as an import does, if the archive has one.
func checkExport(t *testing.T, path string, want map[string]object) {
	f, err := os.Open(path)
	if errors.Is(err, os.ErrNotExist) {
		return
	}
	require.NoError(t, err)
	defer f.Close()
	var payloads []string
	for r := messagefile.NewReader(f); ; {
		line, err := r.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		require.NoError(t, err)
		m := line.Outgoing(time.UnixMilli(line.StoredMs))
		payloads = append(payloads, string(m.Payload))
		_, delayed := want[string(m.Payload)]["due"]
		assert.Equal(t, delayed, m.Delay > 23*time.Hour, line)
		assert.NotEmpty(t, m.ID, line)
	}
	assert.ElementsMatch(t, slices.Collect(maps.Keys(want)), payloads)
}

// contains returns an error unless the JSON value got equals want, but for additional fields.
func contains(got, want any, path string) error {
	var errs []error
	fields, isObject := got.(object)
	items, isArray := got.([]any)
	if wanted, ok := want.(object); ok && isObject {
		for name, field := range wanted {
			errs = append(errs, contains(fields[name], field, path+"."+name))
		}
	} else if wanted, ok := want.([]any); ok && isArray && len(items) == len(wanted) {
		for i, item := range wanted {
			errs = append(errs, contains(items[i], item, fmt.Sprintf("%s[%d]", path, i)))
		}
	} else if !reflect.DeepEqual(got, want) {
		return fmt.Errorf("%s is %v, not %v", path, got, want)
	}
	return errors.Join(errs...)
}
