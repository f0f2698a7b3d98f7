// Package client is the Go client for Narad's HTTP API. Most programs need only Produce and Work.
//
//	c, err := client.New("http://127.0.0.1:7942", client.Options{})
//
// # Topics
//
// "narad topic add" creates a job queue. To do the same from a program, ask for a tracked topic:
//
//	_, err = c.CreateTopic(ctx, client.TopicSpec{Name: "orders", Retry: client.Retry{Tracked:
//	true}})
//
// # Produce
//
// [Client.Produce] stores a message. Once it returns nil, the message is on the server's disk.
//
//	err = c.Produce(ctx, client.Outgoing{Topic: "orders", Payload: []byte("hello")})
//
// # Work
//
// [Client.Work] calls a handler for each of a topic's messages, until its context ends. It renews a
// message's lease while the handler runs, and acks the message if the handler returns nil. After an
// error or a panic, the message is delivered again, after a backoff.
//
//	err = c.Work(ctx, "orders", client.WorkOptions{Workers: 16},
//		func(ctx context.Context, m *client.Message) error {
//			return ship(ctx, m.Payload)
//		})
//
// Delivery is at least once, so a handler must be safe to run twice for one message.
//
// # Other calls
//
// [Client.Consume] and [Client.Ack] handle leases by hand. [Client] also has methods for topics and
// users, and [Client.Call] reaches all other routes. All methods are safe for concurrent use. A
// failed request returns an [*Error]; use errors.Is to test for kinds such as [ErrNotFound].
//
// # Retries
//
// The client retries after a 421, 429 or 5xx status, or when there is no response, up to
// Options.Attempts attempts in total. It uses exponential backoff with full jitter, and waits at
// least as long as the server's Retry-After. With several nodes, each retry goes to a different
// one, and a node that fails five times in a row is avoided for two seconds if another is usable.
// A call about a lease tries the other nodes before it waits for a Retry-After. So does any call
// after a 503, unless Options.Attempts is set.
//
// Unless Options.Attempts is set, a call goes on for 10 s while it gets no response, a 421 or a 502
// to 504, so that it outlasts a restart. A call about a lease does so only if this client has
// consumed from its topic and that is tracked, because a plain topic's leases end with the restart.
//
// Retries have the following consequences:
//
//   - A retried produce may store its message twice: delivery is at least once, not exactly once.
//     In a tracked topic, an [Outgoing.ID] prevents that. In an ordered topic, each call gives
//     one to the messages that have none.
//     If Produce fails, the message may still have been stored unless [Error.NotDone] is true.
//   - If an ack attempt has an unknown outcome and the retry finds no lease (410), Ack returns nil,
//     because the first attempt most likely succeeded. An attempt that got a 503 definitely had no
//     effect, so in that case Ack returns [ErrLeaseLost]. Nacks and deletes follow the same rule.
//   - If the response to a consume is lost, its message stays leased until the visibility timeout
//     expires, even though no consumer has it.
//
// A response that is not recognizably Narad's, such as a proxy's page or a redirect, is retried
// too, whatever its status. Its outcome is unknown, and its kind is [ErrUnavailable] unless the
// status is 429 or 5xx. Only 413, 414 and 431 are believed from anyone. All other outcomes are
// final.
//
// With several nodes, the client also avoids one whose response is half a second overdue, until it
// responds to a health check. If that takes two seconds, the attempt is retried at another node.
// While a TLS handshake is slow, the client starts no other with that node, for up to four seconds.
// A node that has proved overloaded gets one at a time, with a backoff of up to 16 s after each
// that it drops.
//
// # Shared requests
//
// A call of [Client.Produce], or of [Client.Ack] or another operation on one lease, is sent at once
// unless another like it is in flight: a produce to its topic, or a request about leases of its
// partition. It then waits until that ends, but only for a few milliseconds and at most 20, and
// leaves in one batch with the others that have arrived meanwhile. Use one Client for all
// goroutines to benefit.
//
// Each call keeps its own result, context and retries: only its first attempt is shared. If the
// server refuses a batch, for example because one message is invalid, each call starts again alone.
// A call whose context ends while it waits is never sent. Messages of more than about 16 KiB always
// travel alone. Leases, messages with a Partition and those for an ordered topic share a request
// only with those of the same partition.
//
// Once produces to different topics overlap, they share requests too, if the server and any proxy
// take POST /v1/produce. A topic that is replicated, ordered or has a schema keeps to requests of
// its own, so that it delays no other.
package client
