package server

import (
	"bytes"
	"encoding/json"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/inflight"
	"narad/internal/testutil/testsize"
)

// reserve returns messages as a batch scan would reserve them: up to 100, stopping after the one
// that reaches the byte limit.
func reserve(payload []byte) (all []*engine.Delivery) {
	for bytes := 0; bytes < engine.MaxConsumeBytes && len(all) < engine.MaxConsumeBatch; {
		d := &engine.Delivery{Topic: "t", Key: []byte("key"), Payload: payload, Offset: int64(len(all)), Handle: inflight.Handle{Nonce: 1 << 62}}
		all = append(all, d)
		bytes += d.Size()
	}
	return all
}

// CON-31: everything a batch scan reserves fits in the response if it is JSON or binary, at any
// message size. Text is cut only if it needs heavy escaping.
func TestFullReservesFit(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	object := func(size int) []byte { return fmt.Appendf(nil, `{"x":"%s"}`, bytes.Repeat([]byte("<"), size-8)) }
	for name, c := range map[string]struct {
		payload func(size int) []byte
		fits    bool
	}{
		"JSON":               {object, true},
		"bytes":              {func(size int) []byte { return bytes.Repeat([]byte{0xff}, size) }, true},
		"text":               {func(size int) []byte { return bytes.Repeat([]byte("x "), size/2) }, true},
		"text with newlines": {func(size int) []byte { return bytes.Repeat([]byte("xxxx\n"), size/5) }, true},
		"control bytes":      {func(size int) []byte { return bytes.Repeat([]byte{1}, size) }, false},
		"markup":             {func(size int) []byte { return bytes.Repeat([]byte("<"), size) }, false},
		"ampersands":         {func(size int) []byte { return bytes.Repeat([]byte("&"), size) }, false},
	} {
		for _, size := range []int{10, 42_000, 60_000, engine.MaxPayload} {
			all := reserve(c.payload(size))
			a := batchEncoder{new(exchange)}
			a.Begin()
			fitted := 0
			for fitted < len(all) && a.Append(all[fitted]) {
				fitted++
			}
			require.Positive(t, fitted, "the first always fits")
			if fitted > 1 {
				require.LessOrEqual(t, a.Size()+len("]}\n"), maxBatchResponse, "API-11")
			}
			if c.fits || size == 10 {
				require.Len(t, all, fitted, "%s of %d bytes", name, size)
			} else if len(all) > 1 {
				require.Less(t, fitted, len(all), "%s of %d bytes", name, size)
			}
		}
	}
}

// API-11, CON-30, CON-32, INV-28: a batch consume response is one object of at most 8 MiB. Messages
// that did not fit are immediately available to the next request, in offset order.
func TestBatchResponseIsBounded(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	n := newNode(t, settings{})
	n.topic(`"name":"orders","visibility_timeout_ms":60000`)
	const count = 6
	for range count {
		// 3.6 MB each on the wire
		n.produceTo("orders", "?partition=0", string(bytes.Repeat([]byte("<"), 600_000)))
	}
	n.awaitStored("orders", count)
	next := int64(0)
	for responses := 1; next < count; responses++ {
		r := n.do("GET", "/v1/topics/orders/consume?max=100", nil, asClient)
		require.Equal(t, 200, r.status)
		require.LessOrEqual(t, len(r.body), 8<<20)
		var body map[string][]json.RawMessage
		require.NoError(t, json.Unmarshal([]byte(r.body), &body))
		require.Len(t, body, 1)
		require.Len(t, body["messages"], 2)
		for _, m := range body["messages"] {
			require.Equal(t, next, parseMessage(t, string(m)).Offset)
			next++
		}
	}
}

// awaitStored waits until partition 0 of a topic holds count messages.
func (n *node) awaitStored(topic string, count int64) {
	n.t.Helper()
	require.Eventually(n.t, func() bool {
		s, err := n.engine.Stats(topic)
		return err == nil && s[0].HighWatermark == count
	}, testTimeout, time.Millisecond)
}
