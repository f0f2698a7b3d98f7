package client

import (
	"context"
	"encoding/json"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// fakeQueue models topics with leases that expire, long polls and a max_deliveries of 3.
type fakeQueue struct {
	mu        sync.Mutex
	plain     bool
	timeout   time.Duration // the topics' visibility timeout
	entries   []*entry      // in the order of delivery
	described int           // the max_deliveries that a describe shows
	backoff   string        // the elements of its backoff_ms
	leases    int           // granted so far
	consumes  []url.Values
}

// entry is a message in a fakeQueue.
type entry struct {
	topic, name string
	offset      int
	failures    int
	releases    int
	text        string // of the last nack
	acked       bool
	tentative   bool   // an expiry of its lease is no failure
	handle      string // empty unless it is leased
	length      time.Duration
	expiry      time.Time
}

const fakeMaxDeliveries = 3

func newFakeQueue() *fakeQueue {
	return &fakeQueue{timeout: 30 * time.Second}
}

// add produces a message that has already failed so often.
func (q *fakeQueue) add(topic, name string, failures int) *entry {
	q.mu.Lock()
	defer q.mu.Unlock()
	e := &entry{topic: topic, name: name, offset: len(q.entries), failures: failures}
	q.entries = append(q.entries, e)
	return e
}

func (q *fakeQueue) addMany(topic string, n int) {
	for i := range n {
		q.add(topic, fmt.Sprint("job", i), 0)
	}
}

// count returns the number of messages that match.
func (q *fakeQueue) count(match func(*entry) bool) (n int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.expire()
	for _, e := range q.entries {
		if match(e) {
			n++
		}
	}
	return n
}

func isLeased(e *entry) bool  { return e.handle != "" }
func isAcked(e *entry) bool   { return e.acked }
func hasFailed(e *entry) bool { return e.failures > 0 }

func (q *fakeQueue) expire() {
	for _, e := range q.entries {
		if isLeased(e) && !time.Now().Before(e.expiry) {
			e.handle = ""
			if !e.tentative {
				e.failures++
			}
		}
	}
}

func (q *fakeQueue) respond(r request) reply {
	query, _ := url.ParseQuery(r.query)
	topic, route, _ := strings.Cut(strings.TrimPrefix(r.path, "/v1/topics/"), "/")
	if route == "consume" {
		return q.consume(topic, query)
	}

	q.mu.Lock()
	defer q.mu.Unlock()
	if route == "ack" {
		return settleEach(r, func(handle string) reply { return q.settle(handle, query) })
	}
	const format = `{"visibility_timeout_ms":%d,"tracked":%t,"max_deliveries":%d,"backoff_ms":[%s]}`
	return reply{status: 200, body: fmt.Sprintf(format, q.timeout.Milliseconds(), !q.plain, q.described, q.backoff)}
}

// settleEach responds to a request about one lease or several.
func settleEach(r request, settle func(handle string) reply) reply {
	if query, _ := url.ParseQuery(r.query); r.body == "" {
		return settle(query.Get("receipt_handle"))
	}
	var results []string
	for _, h := range handlesOf(r) {
		results = append(results, fmt.Sprintf(`{"status":%d,"code":"test"}`, settle(h).status))
	}
	return reply{status: 200, body: `{"results":[` + strings.Join(results, ",") + `]}`}
}

// handlesOf returns the receipt handles in a request.
func handlesOf(r request) []string {
	var batch struct {
		Handles []string `json:"receipt_handles"`
	}
	_ = json.Unmarshal([]byte(r.body), &batch)
	query, _ := url.ParseQuery(r.query)
	return append(batch.Handles, query["receipt_handle"]...)
}

func (q *fakeQueue) consume(topic string, query url.Values) reply {
	q.mu.Lock()
	q.consumes = append(q.consumes, query)
	refused := q.plain && query.Has("visibility")
	q.mu.Unlock()
	if refused {
		return reply{status: 409}
	}

	wait, _ := time.ParseDuration(query.Get("wait"))
	for end := time.Now().Add(wait); time.Now().Before(end); time.Sleep(50 * time.Millisecond) {
		if batch := q.lease(topic, query); batch != nil {
			body, _ := json.Marshal(map[string]any{"messages": batch})
			return reply{status: 200, body: string(body), after: time.Millisecond}
		}
	}
	return reply{status: 204}
}

func (q *fakeQueue) lease(topic string, query url.Values) (batch []map[string]any) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.expire()
	size, _ := strconv.Atoi(query.Get("max"))
	length, err := time.ParseDuration(query.Get("visibility"))
	if err != nil {
		length = q.timeout
	}

	for _, e := range q.entries {
		if e.topic != topic || e.acked || isLeased(e) || e.failures == fakeMaxDeliveries {
			continue
		}
		isolated := e.failures == fakeMaxDeliveries-1
		if len(batch) == size || (isolated && len(batch) > 0) {
			break
		}
		q.leases++
		e.handle, e.length, e.expiry = fmt.Sprint("h", q.leases), length, time.Now().Add(length)
		e.tentative = isolated && query.Get("tentative") == "true"
		m := map[string]any{"offset": e.offset, "payload": e.name, "receipt_handle": e.handle}
		if !q.plain {
			m["delivery_count"], m["isolated"] = e.failures+1, isolated
		}
		batch = append(batch, m)
		if isolated {
			break
		}
	}
	return batch
}

func (q *fakeQueue) settle(handle string, query url.Values) reply {
	q.expire()
	i := slices.IndexFunc(q.entries, func(e *entry) bool { return e.handle == handle })
	if i < 0 {
		return reply{status: 410}
	}
	e := q.entries[i]
	switch query.Get("extend") {
	case "true":
		length, err := time.ParseDuration(query.Get("visibility"))
		if err != nil {
			length = e.length
		}
		e.expiry = time.Now().Add(length)
		e.tentative = e.tentative && !query.Has("visibility")
		return reply{status: 204}
	case "release":
		e.releases++
		if !query.Has("keep_place") {
			q.entries = append(slices.Delete(q.entries, i, i+1), e)
		}
	case "0":
		e.failures++
		e.text = query.Get("error")
		if query.Has("dead") {
			e.failures = fakeMaxDeliveries
		}
	default:
		e.acked = true
	}
	e.handle = ""
	return reply{status: 204}
}

type handler = func(context.Context, *Message) error

// taking returns a handler that succeeds after d, unless its context ends first.
func taking(d time.Duration) handler {
	return func(ctx context.Context, _ *Message) error {
		sleep(ctx, d)
		return ctx.Err()
	}
}

// startWork runs Work in the background. stop returns once Work has.
func startWork(t *testing.T, c *Client, topic string, o WorkOptions, handle handler) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	result := make(chan error, 1)
	go func() { result <- c.Work(ctx, topic, o, handle) }()
	return func() {
		cancel()
		require.NoError(t, <-result)
	}
}
