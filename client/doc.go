// Package client is the Go client for Narad's HTTP API.
//
//	c, err := client.New("http://127.0.0.1:7942", client.Options{})
//	err = c.Produce(ctx, client.Outgoing{Topic: "orders", Payload: []byte("hello")})
//	err = c.Work(ctx, "orders", client.WorkOptions{Workers: 16}, handle)
//
// [Client] has methods for the message, topic and user routes, and [Client.Call] reaches the rest.
// Two helpers build on them: [Client.Work] runs a handler for each of a topic's messages and renews
// their leases, and [Batcher] coalesces messages from many callers into batches. All are safe for
// concurrent use. Failed requests return an [*Error]; use errors.Is to test for kinds such as
// [ErrNotFound].
//
// # Retries
//
// The client retries after a 421, 429 or 5xx status, or when there is no response, up to
// Options.Attempts attempts in total. It uses exponential backoff with full jitter, and waits at
// least as long as the server's Retry-After. With several nodes, each retry goes to a different
// one, and a node that fails five times in a row is avoided for two seconds if another is usable.
// All other outcomes are final.
//
// Retries have the following consequences:
//
//   - A retried produce may store its message twice: delivery is at least once, not exactly once.
//     In a tracked topic, an [Outgoing.ID] prevents that.
//     If Produce fails, the message may still have been stored unless [Error.NotDone] is true.
//   - If an ack attempt has an unknown outcome and the retry finds no lease (410), Ack returns nil,
//     because the first attempt most likely succeeded. An attempt that got a 503 definitely had no
//     effect, so in that case Ack returns [ErrLeaseLost]. Nacks and deletes follow the same rule.
//   - If the response to a consume is lost, its message stays leased until the visibility timeout
//     expires, even though no consumer has it.
package client
