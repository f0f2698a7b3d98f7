package compare

import (
	"context"
	"fmt"
	"syscall"
	"time"

	"github.com/redis/go-redis/v9"

	"narad/bench/load"
)

const redisGroup = "workers"

func findRedis(string) (system, error) {
	plain := func(_ context.Context, c *redis.Client, _ load.Spec) load.Queue { return redisQueue{c} }
	usage := "one XADD, XREADGROUP and XACK per message, a connection per client."
	return redisSystem("Redis", usage, plain)
}

// redisAdapter turns a client into a queue that lasts until ctx is done.
type redisAdapter func(ctx context.Context, c *redis.Client, s load.Spec) load.Queue

func redisSystem(name, usage string, adapt redisAdapter) (system, error) {
	path, version, err := findProgram("redis-server")
	if err == nil && olderThan(version, 5, 0) {
		err = fmt.Errorf("streams need Redis 5.0 or later, but %s is %s", path, version)
	}
	return system{
		name: name, version: version, overhead: 300 * time.Millisecond,
		settings: "a stream with a consumer group; appendfsync always, no snapshots or AOF rewrites; " +
			library("go-redis", "github.com/redis/go-redis/v9") + ", " + usage,
		produce: "synced before the response.",
		ack:     "synced before the response, which is more than Narad promises.",
		start:   func(g *servers) (connect, error) { return startRedis(g, path, adapt) },
	}, err
}

func startRedis(g *servers, path string, adapt redisAdapter) (connect, error) {
	ports, err := freePorts(1)
	if err != nil {
		return nil, err
	}
	// Rewrites would copy the growing stream again and again, which no other system does in a run.
	p, err := g.run(syscall.SIGKILL, nil, path, "--bind", "127.0.0.1", "--port", ports[0],
		"--appendonly", "yes", "--appendfsync", "always", "--save", "", "--auto-aof-rewrite-percentage", "0")
	if err != nil {
		return nil, err
	}
	return func(ctx context.Context, s load.Spec) (load.Queue, error) {
		// A blocked XREADGROUP occupies its connection. A retry would hide an error.
		c := redis.NewClient(&redis.Options{
			Addr: loopback(ports[0]), PoolSize: s.Clients + redisFetchers,
			MaxRetries: -1, ReadTimeout: 30 * time.Second,
		})
		context.AfterFunc(ctx, func() { c.Close() })
		if err := c.XGroupCreateMkStream(ctx, queueName, redisGroup, "0").Err(); err != nil {
			return nil, err
		}
		return adapt(ctx, c, s), nil
	}, g.awaitPort(p, ports[0])
}

type redisQueue struct{ client *redis.Client }

func (q redisQueue) Produce(ctx context.Context, payload []byte) error {
	return q.client.XAdd(ctx, &redis.XAddArgs{Stream: queueName, Values: []any{"p", payload}}).Err()
}

func (q redisQueue) Consume(ctx context.Context) ([]byte, func() error, error) {
	messages, err := readGroup(ctx, q.client, 1)
	if err != nil {
		return nil, nil, err
	}
	m := messages[0]
	return payloadOf(m), func() error { return q.client.XAck(ctx, queueName, redisGroup, m.ID).Err() }, nil
}

// readGroup waits for a message, and returns up to count.
func readGroup(ctx context.Context, c *redis.Client, count int64) ([]redis.XMessage, error) {
	streams, err := c.XReadGroup(ctx, &redis.XReadGroupArgs{
		Group: redisGroup, Consumer: "narad-bench", Streams: []string{queueName, ">"}, Count: count,
		Block: 0, // until there is a message
	}).Result()
	if err != nil {
		return nil, err
	}
	return streams[0].Messages, nil
}

func payloadOf(m redis.XMessage) []byte {
	payload, _ := m.Values["p"].(string)
	return []byte(payload)
}
