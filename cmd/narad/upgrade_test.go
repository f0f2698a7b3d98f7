package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"narad/client"
	"narad/internal/testutil/testsize"
)

// lastRelease is the commit of the release whose nodes must work in one cluster with today's. It is
// the full hash, because "git fetch" takes no other.
const lastRelease = "d0164041d283c1fd0b32e9db21bf00e7c81be864"

// TestRollingUpgrade follows docs/operations/upgrade.md on three nodes of the last release, while
// producers and workers run. Every job that was accepted must reach a worker.
func TestRollingUpgrade(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	older := lastReleaseBinary(t)
	c := newProcesses(t, 3)
	newer := c.Nodes[0].Binary
	for _, n := range c.Nodes {
		n.Binary = older
	}
	c.start(c.Nodes...)
	c.healthy(c.Nodes[0])

	load := newUpgradeLoad(c)
	tracked := client.Retry{Tracked: true}
	busy := load.create(
		client.TopicSpec{Name: "plain"},
		client.TopicSpec{Name: "tracked", Retry: tracked},
		client.TopicSpec{Name: "replicated", Retry: tracked, Replicas: 3},
		client.TopicSpec{Name: "parent", Retry: tracked},
		client.TopicSpec{Name: "child", Retry: tracked, Parent: "parent"},
	)
	// These get their workers last, so the old release stores each job and the new one delivers it.
	idle := load.create(
		client.TopicSpec{Name: "idle-plain"},
		client.TopicSpec{Name: "idle-tracked", Retry: tracked},
		client.TopicSpec{Name: "idle-replicated", Retry: tracked, Replicas: 3},
	)
	load.addBacklog(slices.Concat(busy, idle))
	stopProducers := load.startProducers(busy)
	load.startWorkers(busy)
	load.awaitMore(jobsHandled, busy...)

	nodes := c.leaderFirst()
	for i, n := range nodes {
		t.Log("upgrading", n.ID)
		require.NoError(t, n.Stop())
		// Only a replicated topic promises deliveries while a node is down.
		load.awaitMore(jobsAccepted, busy...)
		load.awaitMore(jobsHandled, "replicated")
		// The node must catch up on a change of the metadata, whichever release has made it.
		missed := "missed-by-" + n.ID
		c.create(nodes[(i+1)%len(nodes)], missed, 3)

		n.Binary = newer
		c.start(n)
		c.healthy(n)
		c.produce(n, missed, 0, 1, 2)
		c.drain(n, missed)
		load.awaitMore(jobsHandled, busy...)
	}

	stopProducers()
	load.startWorkers(idle)
	c.until(load.checkAllHandled)
	for _, n := range c.Nodes {
		c.healthy(n)
	}
}

// lastReleaseBinary builds narad as of lastRelease, unless NARAD_LAST_RELEASE_BINARY has the
// absolute path of such a build.
func lastReleaseBinary(t *testing.T) string {
	if path := os.Getenv("NARAD_LAST_RELEASE_BINARY"); path != "" {
		return path
	}
	const root = "../.."
	if _, err := os.Stat(filepath.Join(root, ".git")); errors.Is(err, os.ErrNotExist) {
		t.Skip("the source is no Git checkout: set NARAD_LAST_RELEASE_BINARY")
	}
	run := func(dir string, command ...string) error {
		cmd := exec.CommandContext(t.Context(), command[0], command[1:]...)
		cmd.Dir = dir
		if out, err := cmd.CombinedOutput(); err != nil {
			return fmt.Errorf("%s: %w\n%s", strings.Join(command, " "), err, out)
		}
		return nil
	}
	require.NoError(t, run(root, "git", "cat-file", "-e", lastRelease+"^{commit}"),
		"this clone lacks the last release; run: git fetch origin %s", lastRelease)

	dir := t.TempDir()
	archive, binary := filepath.Join(dir, "source.tar"), filepath.Join(dir, "narad")
	require.NoError(t, run(root, "git", "archive", "-o", archive, lastRelease))
	require.NoError(t, run(dir, "tar", "-xf", archive))
	// Without -trimpath the directory is part of the build cache's keys, and no run would reuse it.
	require.NoError(t, run(dir, "go", "build", "-trimpath", "-buildvcs=false", "-o", binary, "./cmd/narad"))
	return binary
}

// upgradeLoad is an application that uses all nodes of a cluster, and remembers its jobs.
type upgradeLoad struct {
	c   *processes
	api *client.Client

	mu     sync.Mutex
	topics map[string]*loadedTopic
}

// loadedTopic has the payloads of a topic's jobs. A child shares accepted with its parent.
type loadedTopic struct {
	isChild           bool
	accepted, handled map[string]bool
	lastErr           error // of its producer or its worker, to explain a stall
}

func jobsAccepted(t *loadedTopic) int { return len(t.accepted) }
func jobsHandled(t *loadedTopic) int  { return len(t.handled) }

func newUpgradeLoad(c *processes) *upgradeLoad {
	var urls []string
	for _, n := range c.Nodes {
		urls = append(urls, n.URL())
	}
	api, err := client.New(strings.Join(urls, ","), client.Options{})
	require.NoError(c.t, err)
	c.t.Cleanup(api.Close)
	return &upgradeLoad{c: c, api: api, topics: map[string]*loadedTopic{}}
}

// create creates topics, and returns their names once every node knows them. It must precede the
// producers and the workers.
func (l *upgradeLoad) create(specs ...client.TopicSpec) (names []string) {
	ctx := l.c.t.Context()
	for _, spec := range specs {
		// A stop can cut off the response to a consume, whose jobs then wait for this long.
		spec.Partitions, spec.VisibilityMs = 3, 5000
		l.c.until(func() error {
			_, err := l.api.CreateTopic(ctx, spec)
			for _, n := range l.c.Nodes { // an attempt that has failed may have created it too
				if _, missing := n.Get("/v1/topics/" + spec.Name); missing != nil {
					return errors.Join(err, missing)
				}
			}
			return nil
		})
		topic := &loadedTopic{accepted: map[string]bool{}, handled: map[string]bool{}}
		if parent := l.topics[spec.Parent]; parent != nil {
			topic.isChild, topic.accepted = true, parent.accepted
		}
		l.topics[spec.Name], names = topic, append(names, spec.Name)
	}
	return names
}

func (l *upgradeLoad) update(topic string, change func(*loadedTopic)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	change(l.topics[topic])
}

// produce sends a batch of jobs, and remembers them if they are accepted.
func (l *upgradeLoad) produce(ctx context.Context, topic, batch string, count int) error {
	jobs := make([]client.Outgoing, count)
	for i := range jobs {
		jobs[i].Payload = fmt.Appendf(nil, "job %d of %s %s", i, topic, batch)
	}
	err := l.api.ProduceBatch(ctx, topic, jobs)
	l.update(topic, func(t *loadedTopic) {
		if err != nil {
			t.lastErr = err
			return
		}
		for _, job := range jobs {
			t.accepted[string(job.Payload)] = true
		}
	})
	return err
}

func (l *upgradeLoad) addBacklog(topics []string) {
	for _, topic := range topics {
		if l.topics[topic].isChild {
			continue
		}
		for i := range 6 { // several batches, so that every node takes some
			l.c.until(func() error { return l.produce(l.c.t.Context(), topic, fmt.Sprint("backlog ", i), 100) })
		}
	}
}

// start runs a task for each topic, until stop is called or the test ends.
func (l *upgradeLoad) start(topics []string, task func(ctx context.Context, topic string)) (stop func()) {
	ctx, cancel := context.WithCancel(l.c.t.Context())
	var tasks sync.WaitGroup
	for _, topic := range topics {
		tasks.Go(func() { task(ctx, topic) })
	}
	stop = func() {
		cancel()
		tasks.Wait()
	}
	l.c.t.Cleanup(stop)
	return stop
}

// startProducers sends each topic up to 200 jobs a second, which a busy machine can keep up with.
func (l *upgradeLoad) startProducers(topics []string) (stop func()) {
	return l.start(topics, func(ctx context.Context, topic string) {
		pace := time.NewTicker(20 * time.Millisecond)
		defer pace.Stop()
		for i := 0; ctx.Err() == nil && !l.topics[topic].isChild; i++ {
			_ = l.produce(ctx, topic, fmt.Sprint("batch ", i), 4) // a refused job is owed to nobody
			<-pace.C
		}
	})
}

func (l *upgradeLoad) startWorkers(topics []string) {
	l.start(topics, func(ctx context.Context, topic string) {
		o := client.WorkOptions{Report: func(err error) {
			l.update(topic, func(t *loadedTopic) { t.lastErr = err })
		}}
		assert.NoError(l.c.t, l.api.Work(ctx, topic, o, func(_ context.Context, m *client.Message) error {
			l.update(topic, func(t *loadedTopic) { t.handled[string(m.Payload)] = true })
			return nil
		}), "the worker of %s", topic)
	})
}

// awaitMore waits until a count of jobs has grown by a few hundred in each of the topics.
func (l *upgradeLoad) awaitMore(count func(*loadedTopic) int, topics ...string) {
	l.c.t.Helper()
	goals := map[string]int{}
	for _, topic := range topics {
		l.update(topic, func(t *loadedTopic) { goals[topic] = count(t) + 200 })
	}
	l.c.until(func() (err error) {
		for topic, goal := range goals {
			l.update(topic, func(t *loadedTopic) {
				if count(t) < goal {
					err = fmt.Errorf("%s is at %d of %d jobs; last error: %v", topic, count(t), goal, t.lastErr)
				}
			})
		}
		return err
	})
}

// checkAllHandled returns an error for each topic with an accepted job that no worker has had.
func (l *upgradeLoad) checkAllHandled() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	var errs []error
	for name, t := range l.topics {
		missing := slices.DeleteFunc(slices.Collect(maps.Keys(t.accepted)), func(job string) bool {
			return t.handled[job]
		})
		if len(missing) > 0 {
			errs = append(errs, fmt.Errorf("%s has not delivered %d of %d jobs, such as %q; last error: %v",
				name, len(missing), len(t.accepted), slices.Min(missing), t.lastErr))
		}
	}
	return errors.Join(errs...)
}
