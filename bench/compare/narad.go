package compare

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"narad/bench/load"
	"narad/client"
	"narad/internal/testutil/testcluster"
)

// findNarad returns one system per binary. Several binaries are named after their files.
func findNarad(dir string, binaries []string) (builds []system, err error) {
	if len(binaries) == 0 {
		path, err := load.FindServer("", dir)
		if err != nil {
			return nil, err
		}
		binaries = []string{path}
	}
	for i, path := range binaries {
		out, err := exec.Command(path, "--version").Output()
		if err != nil {
			return nil, fmt.Errorf("--narad: %w", err)
		}
		name := "Narad"
		if len(binaries) > 1 {
			name = filepath.Base(path)
		}
		if slices.ContainsFunc(builds, func(s system) bool { return s.name == name }) {
			name = fmt.Sprintf("%s #%d", name, i+1)
		}
		version, _, _ := strings.Cut(strings.TrimPrefix(string(out), "narad "), " go1")
		builds = append(builds, system{
			name: name, version: strings.TrimSpace(version), clusters: true, overhead: 700 * time.Millisecond,
			settings: "narad serve and a topic with default settings, without authentication; package " +
				"client without retries, Produce, and one call of Work per topic with default options.",
			replication: "The topic has three replicas. A node stores a message in a partition that it " +
				"leads, and acks are replicated every 100 ms.",
			produce: "synced before the response.",
			ack: "confirmed but not yet durable. It is written within about 100 ms and synced within " +
				"about 1 s; a crash before that redelivers the message.",
			start: func(g *servers) (connect, error) { return startNarad(g, path) },
		})
	}
	return builds, nil
}

func startNarad(g *servers, path string) (connect, error) {
	cluster, err := testcluster.Launch(testcluster.Config{Binary: path, Dir: g.dir, Nodes: g.nodes})
	if err != nil {
		return nil, err
	}
	g.stops = append(g.stops, func() error { cluster.Close(); return nil })
	var urls []string
	for _, n := range cluster.Nodes {
		g.pids, urls = append(g.pids, n.Process().Pid()), append(urls, n.URL())
	}
	return func(ctx context.Context, s load.Spec) (load.Queue, error) {
		// A retry would hide an error.
		c, err := client.New(strings.Join(urls, ","), client.Options{Attempts: 1})
		if err != nil {
			return nil, err
		}
		context.AfterFunc(ctx, c.Close)
		for _, name := range g.queues {
			topic := client.TopicSpec{Name: name, Replicas: g.copies}
			topic.Tracked, topic.Ordered = g.tracked, g.ordered
			if _, err := c.CreateTopic(ctx, topic); err != nil {
				return nil, err
			}
		}
		for _, n := range cluster.Nodes {
			err := g.await(n.Process(), func() error {
				_, err := n.Get("/v1/topics/" + g.queues[len(g.queues)-1])
				return err
			})
			if err != nil {
				return nil, err
			}
		}
		if g.copies > 1 {
			// Until then, a group may have only two replicas at work.
			status := func() error { return exec.Command(path, "cluster", "status", "--server", urls[0]).Run() }
			if err := g.await(cluster.Nodes[0].Process(), status); err != nil {
				return nil, err
			}
		}
		q := naradQueue{
			client: c, topics: g.queues, keyed: g.keyed,
			payloads: make(chan []byte), failed: make(firstError, 1),
		}
		if s.Mode == load.Full {
			working, stop := context.WithCancel(ctx)
			var worker sync.WaitGroup
			for _, topic := range g.queues {
				worker.Go(func() { q.work(working, topic) })
			}
			g.stops = append(g.stops, func() error { stop(); worker.Wait(); return nil })
		}
		return q, nil
	}, nil
}

type naradQueue struct {
	client   *client.Client
	topics   queues
	keyed    bool
	payloads chan []byte
	failed   firstError // of Work
}

// work consumes until ctx is done. Each handler passes its message to a consumer, and Work then
// acks it in the background.
func (q naradQueue) work(ctx context.Context, topic string) {
	o := client.WorkOptions{Report: q.failed.set}
	err := q.client.Work(ctx, topic, o, func(_ context.Context, m *client.Message) error {
		select {
		case q.payloads <- m.Payload:
		case <-ctx.Done():
		}
		return nil
	})
	q.failed.set(cmp.Or(err, ctx.Err()))
}

func (q naradQueue) Produce(ctx context.Context, payload []byte) error {
	m := client.Outgoing{Topic: q.topics.any(), Payload: payload}
	if q.keyed {
		m.Key = fmt.Append(nil, rand.N(manyKeys))
	}
	return q.client.Produce(ctx, m)
}

func (q naradQueue) Consume(ctx context.Context) ([]byte, func() error, error) {
	select {
	case payload := <-q.payloads:
		return payload, func() error { return nil }, nil
	case err := <-q.failed:
		return nil, nil, err
	case <-ctx.Done():
		return nil, nil, ctx.Err()
	}
}
