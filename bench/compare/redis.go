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
	path, version, err := findProgram("redis-server")
	if err == nil && olderThan(version, 5, 0) {
		err = fmt.Errorf("streams need Redis 5.0 or later, but %s is %s", path, version)
	}
	return system{
		name: "Redis", version: version, overhead: 300 * time.Millisecond,
		settings: "a stream with a consumer group; appendfsync always, no snapshots or AOF rewrites; " +
			library("go-redis", "github.com/redis/go-redis/v9") +
			", one XADD, XREADGROUP and XACK per message, a connection per client.",
		produce: "synced before the response.",
		ack:     "synced before the response, which is more than Narad promises.",
		start:   func(g *servers) (connect, error) { return startRedis(g, path) },
	}, err
}

func startRedis(g *servers, path string) (connect, error) {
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
			Addr: loopback(ports[0]), PoolSize: s.Clients, MaxRetries: -1, ReadTimeout: 30 * time.Second,
		})
		context.AfterFunc(ctx, func() { c.Close() })
		return redisQueue{c}, c.XGroupCreateMkStream(ctx, queueName, redisGroup, "0").Err()
	}, g.awaitPort(p, ports[0])
}

type redisQueue struct{ client *redis.Client }

func (q redisQueue) Produce(ctx context.Context, payload []byte) error {
	return q.client.XAdd(ctx, &redis.XAddArgs{Stream: queueName, Values: []any{"p", payload}}).Err()
}

func (q redisQueue) Consume(ctx context.Context) ([]byte, func() error, error) {
	streams, err := q.client.XReadGroup(ctx, &redis.XReadGroupArgs{
		Group: redisGroup, Consumer: "narad-bench", Streams: []string{queueName, ">"}, Count: 1,
		Block: 0, // until there is a message
	}).Result()
	if err != nil {
		return nil, nil, err
	}
	m := streams[0].Messages[0]
	payload, _ := m.Values["p"].(string)
	return []byte(payload), func() error { return q.client.XAck(ctx, queueName, redisGroup, m.ID).Err() }, nil
}
