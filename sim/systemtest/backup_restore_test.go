//go:build integration

package systemtest

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"narad/engine"
	"narad/internal/metastore"
	"narad/server/backup/messagefile"
	"narad/sim/traffic"
)

// restoreOne restores one of the backups onto an empty cluster, through lost responses, interrupts
// and crashes. A backup of that cluster must then be the same (MSG-09).
func (b *backups) restoreOne() {
	whole := slices.DeleteFunc(slices.Clone(b.taken), func(t *takenBackup) bool { return t.isExport })
	if len(whole) == 0 {
		return
	}
	t := whole[rand.IntN(len(whole))]
	b.note("%v is restored", t)
	fresh := b.newEmptyRun()
	defer func() {
		for _, m := range fresh.members() {
			fresh.terminate(m)
		}
		fresh.processes.Wait()
		b.mu.Lock()
		defer b.mu.Unlock()
		for _, v := range fresh.violations {
			b.violations = append(b.violations, fmt.Sprintf("in the restore of %v: %s", t, v))
		}
	}()
	if !fresh.await("an empty cluster", time.Minute, fresh.settled) || !fresh.restoreThroughTrouble(t.dir) {
		return
	}

	fresh.await("the schedule to catch up", healTimeout, func() error {
		clock, err := fresh.any().client.Topic(context.Background(), chainClock)
		if err == nil && !clock.NextRun.After(time.Now()) {
			err = fmt.Errorf("the next run is at %v", clock.NextRun)
		}
		return err
	})
	again := filepath.Join(b.scratch, "backup-of-the-restored")
	c := balancer{r: fresh}.connect(4)
	defer c.Client.Close()
	if _, err := c.Backup(context.Background(), again); err != nil {
		fresh.violation("its backup has failed: %v", err)
		return
	}
	fresh.compareTopics(t.dir, again)
	for topic, lines := range readExports(again) {
		if topic == chainClock {
			fresh.compareRuns(t, lines, b.plan.enables("clock-skew") || b.cause("", 0, divergences) != "")
		} else if was, is := contentsOf(t.lines[topic]), contentsOf(lines); !slices.Equal(was, is) {
			fresh.violation("%s had %d messages, and has %d, or others", topic, len(was), len(is))
		}
	}
}

// newEmptyRun starts another cluster, on a network of its own.
func (r *run) newEmptyRun() *run {
	p := plan{Seed: r.plan.Seed, Nodes: 1, Disk: r.plan.Disk, Latency: r.plan.Latency}
	if r.plan.has("replicas") || r.plan.Seed%3 == 0 {
		p.Nodes = 3
	}
	if r.plan.has("users") {
		p.Features = []string{"users"}
	}
	fresh := newRun(p, r.scratch, r.out, traffic.Config{})
	fresh.log = r.log.With("cluster", "restored")
	for range p.Nodes {
		fresh.addMachine()
	}
	for _, m := range fresh.members() {
		fresh.start(m)
	}
	return fresh
}

// restoreThroughTrouble runs a restore until it has finished. The first attempts are interrupted,
// and may be given up.
func (r *run) restoreThroughTrouble(dir string) bool {
	const troubled = 3
	for attempt := 0; ; attempt++ {
		ctx, interrupt := context.WithCancel(context.Background())
		var batches, crashes atomic.Int64
		crashed := make(chan struct{})
		last := 1 + rand.Int64N(8)
		front := balancer{r: r, lose: func(req *http.Request) bool {
			if attempt >= troubled || req.Method == http.MethodGet || rand.IntN(12) > 0 {
				return false
			}
			if rand.IntN(6) == 0 && crashes.Add(1) == 1 {
				go func() {
					defer close(crashed)
					r.bounce(r.any().machine, r.anyEnd(step{Variant: rand.IntN(3)}), func() {})
				}()
			}
			if batches.Add(1) == last {
				interrupt()
			}
			return true
		}}
		c := front.connect(1)
		_, err := c.Restore(ctx, dir)
		interrupt()
		if crashes.Load() > 0 {
			<-crashed
		}
		r.note("the restore ends: %v", err)
		r.await("the cluster to settle", healTimeout, r.settled)
		if err != nil && r.isRestoring() && rand.IntN(4) == 0 {
			r.abandon()
		}
		c.Client.Close()
		switch {
		case err == nil || mentions(err, "has finished on it"):
			return true
		case attempt >= troubled:
			r.violation("it has failed: %v", err)
			return false
		}
	}
}

func (r *run) isRestoring() bool {
	_, err := r.any().client.Topic(context.Background(), metastore.RestoreLog)
	return err == nil
}

func (r *run) abandon() {
	c := balancer{r: r}.connect(1)
	defer c.Client.Close()
	if _, _, err := c.Abandon(context.Background()); err != nil {
		r.violation("it cannot be given up: %v", err)
	}
	if topics := must(r.any().client.Topics(context.Background())); len(topics) > 0 {
		r.violation("it was given up, and has left %s", topics[0].Name)
	}
}

// contentsOf returns what a restore keeps of some lines, in an order that it keeps too.
func contentsOf(lines []*messagefile.Line) (contents []string) {
	for _, l := range lines {
		contents = append(contents, fmt.Sprint(l.Key, l.KeyBase64, l.Payload, l.PayloadBase64, l.Headers, l.DeadLetter))
	}
	slices.Sort(contents)
	return contents
}

// compareTopics compares the users and the settings in the manifests of two backups.
func (r *run) compareTopics(first, second string) {
	var manifests [2]struct{ Users, Topics []map[string]any }
	for i, dir := range []string{first, second} {
		check(json.Unmarshal(must(os.ReadFile(filepath.Join(dir, "backup.json"))), &manifests[i]))
		for _, topic := range manifests[i].Topics {
			maps.DeleteFunc(topic, func(field string, _ any) bool {
				return slices.Contains([]string{"messages", "sha256", "last_run", "next_run"}, field)
			})
		}
	}
	was, is := manifests[0], manifests[1]
	if !reflect.DeepEqual(was.Users, is.Users) || len(was.Topics) != len(is.Topics) {
		r.violation("it had the users %v and %d topics, and has %v and %d", was.Users, len(was.Topics), is.Users, len(is.Topics))
		return
	}
	for i := range was.Topics {
		if !reflect.DeepEqual(was.Topics[i], is.Topics[i]) {
			r.violation("a topic was %v, and is %v", was.Topics[i], is.Topics[i])
		}
	}
}

// compareRuns checks that the restored schedule has each saved run once, and has gone on with the
// very next: that has run too, or is reported as missed.
func (r *run) compareRuns(t *takenBackup, restored []*messagefile.Line, mayHaveOddRuns bool) {
	runsOf := func(lines []*messagefile.Line) (times []int64) {
		for _, l := range lines {
			times = append(times, must(time.Parse(time.RFC3339, strings.TrimPrefix(l.ID, engine.ScheduleIDPrefix))).Unix())
		}
		return times
	}
	was, is := runsOf(t.lines[chainClock]), runsOf(restored)
	if len(is) < len(was) || !slices.Equal(was, is[:len(was)]) {
		r.violation("the schedule had the runs %v, and has %v", was, is)
		return
	}
	if mayHaveOddRuns || len(was) == 0 || len(is) == len(was) {
		return
	}
	clock := must(r.any().client.Topic(context.Background(), chainClock))
	next := slices.Max(was) + 60
	if is[len(was)] != next && (is[len(was)] < next || clock.FirstMissed.Unix() != next) {
		r.violation("the schedule had the runs %v, and has %v with %+v", was, is, clock.Runs)
	}
}
