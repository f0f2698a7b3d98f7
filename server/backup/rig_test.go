package backup

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/crypto/bcrypt"

	"narad/client"
	"narad/cluster/node"
	"narad/server"
	"narad/server/backup/messagefile"
	"narad/server/broker"
)

// rig is a node in this process. The requests of its cluster pass through intercept, one at a time.
type rig struct {
	t       *testing.T
	node    *node.Node
	handler http.Handler
	api     *client.Client // bypasses intercept
	front   string

	mu sync.Mutex
	// intercept returns true if it has responded. It may be nil.
	intercept func(http.ResponseWriter, *http.Request) bool
}

func newRig(t *testing.T, topics string) *rig {
	n, err := node.Open(t.TempDir(), node.Options{})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, n.Close()) })
	r := &rig{t: t, node: n}
	r.handler = server.New(broker.New(n, broker.Options{Children: n.Fanout}), server.Options{})
	r.api = r.connect(r.serve(r.handler))
	r.front = r.serve(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		r.mu.Lock()
		defer r.mu.Unlock()
		if r.intercept == nil || !r.intercept(w, req) {
			r.handler.ServeHTTP(w, req)
		}
	}))
	r.apply(topics)
	return r
}

func (r *rig) serve(h http.Handler) string {
	web := httptest.NewServer(h)
	r.t.Cleanup(web.Close)
	return web.URL
}

func (r *rig) connect(url string) *client.Client {
	c, err := client.New(url, client.Options{Attempts: 1})
	require.NoError(r.t, err)
	r.t.Cleanup(c.Close)
	return c
}

// cluster returns what a new command would have. It does not wait for an outage to end, and would
// take a partition that is being opened for one, so all partitions are opened first.
func (r *rig) cluster() *Cluster {
	topics, err := r.api.Topics(r.t.Context())
	require.NoError(r.t, err)
	for _, topic := range topics {
		require.NoError(r.t, errorOf(describeFully(r.t.Context(), r.api, topic.Name)))
	}
	return &Cluster{Client: r.connect(r.front)}
}

func (r *rig) setIntercept(f func(http.ResponseWriter, *http.Request) bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.intercept = f
}

// beforeRequests takes each step before the request with its number, from 0. done reports whether
// all have been taken.
func (r *rig) beforeRequests(steps map[int]func()) (done func() bool) {
	next, taken := 0, 0
	r.setIntercept(func(http.ResponseWriter, *http.Request) bool {
		if step := steps[next]; step != nil {
			step()
			taken++
		}
		next++
		return false
	})
	return func() bool {
		r.setIntercept(nil)
		return taken == len(steps)
	}
}

// apply takes the entries of a topic file.
func (r *rig) apply(topics string) {
	if topics != "" {
		_, err := r.api.Apply(r.t.Context(), []byte("topics: {"+topics+"}"), client.ApplyOptions{})
		require.NoError(r.t, err)
	}
}

func (r *rig) delete(topics ...string) {
	for _, name := range topics {
		require.NoError(r.t, unlessNotFound(r.api.ForceDeleteTopic(r.t.Context(), name)))
	}
}

func (r *rig) topicNames() (names []string) {
	for _, t := range r.node.Topics("", 0) {
		names = append(names, t.Name)
	}
	return names
}

// produce sends the payloads with one key.
func (r *rig) produce(topic string, payloads ...string) {
	var batch []client.Outgoing
	for _, p := range payloads {
		batch = append(batch, client.Outgoing{Key: []byte("k"), Payload: []byte(p)})
	}
	require.NoError(r.t, r.api.ProduceBatch(r.t.Context(), topic, batch))
}

func (r *rig) take(topic string) *client.Message {
	m, err := r.api.Consume(r.t.Context(), topic, client.ConsumeOptions{Wait: 10 * time.Second})
	require.NoError(r.t, err)
	return m
}

func (r *rig) finish(topic string) {
	require.NoError(r.t, r.api.Ack(r.t.Context(), topic, r.take(topic).Handle))
}

// handOn does what a worker does whose job leads to another.
func (r *rig) handOn(from, to string) {
	m := r.take(from)
	r.produce(to, string(m.Payload))
	require.NoError(r.t, r.api.Ack(r.t.Context(), from, m.Handle))
}

func (r *rig) backup() (dir string) {
	r.t.Helper()
	dir = filepath.Join(r.t.TempDir(), "backup")
	c := r.cluster()
	c.Wait = DefaultWait // for messages that are on their way to a partition
	_, err := c.Backup(r.t.Context(), dir)
	require.NoError(r.t, err)
	return dir
}

func (r *rig) restore(dir string) *rig {
	r.t.Helper()
	_, err := r.cluster().Restore(r.t.Context(), dir)
	require.NoError(r.t, err)
	return r
}

func linesIn(t *testing.T, path string) (lines []*messagefile.Line) {
	f, err := os.Open(path)
	require.NoError(t, err)
	defer f.Close()
	for in := messagefile.NewReader(f); ; {
		line, err := in.Next()
		if err == io.EOF {
			return lines
		}
		require.NoError(t, err)
		lines = append(lines, line)
	}
}

// payloadsIn returns the payloads of each export in a directory, by topic. It leaves out empty ones.
func payloadsIn(t *testing.T, dir string) map[string][]string {
	paths, err := filepath.Glob(exportPath(dir, "*"))
	require.NoError(t, err)
	payloads := map[string][]string{}
	for _, path := range paths {
		topic := strings.TrimSuffix(filepath.Base(path), ".jsonl")
		for _, line := range linesIn(t, path) {
			payloads[topic] = append(payloads[topic], string(line.Payload))
		}
	}
	return payloads
}

func numbered(count int) (payloads []string) {
	for i := range count {
		payloads = append(payloads, fmt.Sprint(i))
	}
	return payloads
}

func editManifest(t *testing.T, dir string, edit func(*manifest)) {
	m, _, err := readManifest(dir)
	require.NoError(t, err)
	edit(m)
	text, err := json.Marshal(m)
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(filepath.Join(dir, manifestName), text, 0o600))
}

func passwordHash(t *testing.T, password string) string {
	hash, err := bcrypt.GenerateFromPassword([]byte(password), bcrypt.MinCost)
	require.NoError(t, err)
	return string(hash)
}
