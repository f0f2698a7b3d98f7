package inflight_test

import (
	"fmt"

	"narad/env"
	"narad/inflight"
)

func Example() {
	const highWatermark = 3
	e := env.OS()
	t := inflight.New(inflight.Options{Seed: e.Seed("nonces")})
	first, _, _ := t.Reserve(e.Now(), highWatermark)
	second, _, _ := t.Reserve(e.Now(), highWatermark)

	// An out-of-order ack is remembered, but the frontier waits for the gap to close.
	t.Ack(e.Now(), second.Offset, second.Nonce)
	fmt.Printf("%+v\n", t.Snapshot(nil))
	t.Ack(e.Now(), first.Offset, first.Nonce)
	fmt.Printf("%+v\n", t.Snapshot(nil))
	// Output:
	// {Committed:-1 Ahead:[1]}
	// {Committed:1 Ahead:[]}
}
