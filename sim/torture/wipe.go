package torture

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"time"

	"narad/internal/testutil/testcluster"
	"narad/sim/history"
)

const (
	// deposeWithin is how long a leader that has lost its majority may go on serving (REP-04).
	deposeWithin = 2 * time.Second
	// longestDisturbance is long enough for an election, and for the old leader to step down.
	longestDisturbance = 4 * time.Second
	probeEvery         = 50 * time.Millisecond
	// probeCount is more than one because a message may have a delay.
	probeCount = 8
	// logLag is how long after an event a busy node may write it to its log.
	logLag = 2 * time.Second
)

// wipe kills a node and deletes its directory, Config.Kills times, and each time only once the
// cluster has been healthy again (REP-02). Other faults precede some of the kills, so that replicas
// lag, and interrupt some of the refills.
func (c *clusterRun) wipe() error {
	var lone, disturbed, refills []time.Duration
	for i := 0; i < c.Kills && c.ctx.Err() == nil; i++ {
		if err := c.flow(1); err != nil {
			return err
		}
		victim, resumes := c.shuffled()[0], &lone
		if c.rng.IntN(3) == 0 {
			resumes = &disturbed
			if err := c.disturb(); err != nil {
				return err
			}
		}

		took, err := c.destroy(victim)
		if err != nil {
			return err
		}
		*resumes = append(*resumes, took)

		restarted := time.Now()
		if err := c.boot(victim); err != nil {
			return err
		}
		switch c.rng.IntN(6) {
		case 0:
			err = c.disturb()
		case 1:
			err = c.bounce(killed, c.below(time.Second), c.shuffled()[0])
		}
		if err := errors.Join(err, c.awaitHealth()); err != nil {
			return err
		}
		refills = append(refills, time.Since(restarted))
	}

	c.figure("wipes", "%d, with %d cuts by %v", c.wiped, c.cuts, c.Network)
	c.durations("resumed after a kill", lone)
	c.durations("… after two faults", disturbed)
	c.durations("healthy after restart", refills)
	return c.flow(1)
}

// disturb freezes a node, or cuts some of its links.
func (c *clusterRun) disturb() error {
	nodes, d := c.shuffled(), c.below(longestDisturbance)
	if c.Network == nil || c.rng.IntN(2) == 0 {
		return c.freeze(nodes[0], d)
	}
	return c.cut(nodes[0], nodes[1:2+c.rng.IntN(len(nodes)-1)], d)
}

// destroy kills a node, and deletes its directory once every partition has delivered a message that
// was produced afterwards. The node's return would otherwise hide a successor that cannot do so.
//
// It returns how long it took until every partition had accepted a message and delivered any. The
// new one may come much later, if it is behind a backlog.
func (c *clusterRun) destroy(n *testcluster.Node) (time.Duration, error) {
	from := c.clock()
	c.wiped++
	if err := c.end(n, killed); err != nil {
		return 0, err
	}
	c.mu.Lock()
	dead, firstMessage, seen := c.clock(), len(c.messages), len(c.seen.deliveries)
	c.mu.Unlock()

	var probes sync.WaitGroup
	ctx, stop := context.WithCancel(context.Background())
	progress := map[Partition]*resumption{}
	for _, p := range c.partitions {
		if p.Topic != DeadLetterTopic {
			r, rng := &resumption{}, rand.New(rand.NewPCG(c.Seed, c.rng.Uint64()))
			progress[p] = r
			probes.Go(func() { r.accepted = c.probe(ctx, p, rng) })
		}
	}
	// A partition has Timeout for each step through its backlog.
	var err error
	for waiting := slices.Collect(maps.Keys(progress)); len(waiting) > 0 && err == nil; {
		err = await("consumption to resume", testcluster.Timeout, func() error {
			c.mu.Lock()
			defer c.mu.Unlock()
			advanced := false
			for _, d := range c.seen.deliveries[seen:] {
				r := progress[Partition{d.copy.topic, d.copy.partition}]
				isNew := d.message >= firstMessage
				if r == nil || r.done || d.call <= dead && !isNew { // n may have leased that one
					continue
				}
				r.delivered, r.done = cmp.Or(r.delivered, d.ret), isNew
				advanced = advanced || isNew || d.copy.offset > r.highest
				r.highest = max(r.highest, d.copy.offset)
			}
			seen = len(c.seen.deliveries)
			waiting = slices.DeleteFunc(waiting, func(p Partition) bool { return progress[p].done })
			if !advanced {
				return fmt.Errorf("%s was killed, and %v deliver no new message", n.ID, waiting)
			}
			return nil
		})
	}
	stop()
	probes.Wait()

	var resumed time.Duration
	for _, r := range progress {
		resumed = max(resumed, r.accepted, r.delivered)
	}
	return resumed - from, errors.Join(err, n.Wipe())
}

// resumption is what a partition has done since a kill.
type resumption struct {
	accepted, delivered time.Duration // for the first time
	highest             int64         // of the offsets delivered
	done                bool          // it has delivered a new message
}

// probe produces to a partition, which the producers might leave without a message for a while. It
// returns when it first succeeded, or else when ctx ended.
func (c *clusterRun) probe(ctx context.Context, p Partition, rng *rand.Rand) time.Duration {
	var first time.Duration
	for accepted := 0; accepted < probeCount && ctx.Err() == nil; sleep(ctx, probeEvery) {
		m, number := c.newMessageTo(p.Topic, rng)
		m.Partition = &p.Index
		if c.send(m, number) == ok {
			first = cmp.Or(first, c.clock())
			accepted++
		}
	}
	return cmp.Or(first, c.clock())
}

// durations adds a figure that lists measurements in the order in which they were taken.
func (c *clusterRun) durations(name string, all []time.Duration) {
	if len(all) == 0 {
		return
	}
	var each []string
	for _, d := range all {
		each = append(each, fmt.Sprintf("%.1f", d.Seconds()))
	}
	slices.Sort(all)
	c.figure(name, "median %v, max %v (%s)",
		rounded(all[len(all)/2]), rounded(slices.Max(all)), strings.Join(each, " "))
}

// awaitHealth waits until "narad cluster status" succeeds.
func (c *clusterRun) awaitHealth() error {
	err := await("a healthy cluster", 2*testcluster.Timeout, func() error {
		status := exec.Command(c.Binary, "cluster", "status", "--server", c.running()[rand.IntN(len(c.servers))].URL())
		status.Env = []string{"HOME=" + c.Dir} // no saved context
		if out, err := status.CombinedOutput(); err != nil {
			time.Sleep(200 * time.Millisecond) // a process is too costly to start more often
			return fmt.Errorf("%w\n%s", err, out)
		}
		return nil
	})
	c.healthy = err == nil
	return err
}

// replicatedEffects is effectsOf for replicated topics. No fault excuses a lost message or a second
// copy. Clients do not know the leaders, so each fault applies to all partitions.
func (c *clusterRun) replicatedEffects(kind faultKind, from, to time.Duration) Fault {
	f := Fault{Cause: string(kind), Partitions: c.partitions, From: from, To: to}
	switch {
	case kind == stopped:
		f.Kind, f.Effects = history.Stop, EndsLeases
	case kind == moving: // see handovers
	case kind == killed && c.healthy:
		f.Kind, f.Effects, f.Since = history.Crash, EndsLeases|UndoesAcks, from-c.Window
	default: // a leader may have lost its majority, and still be running
		f.Kind, f.Effects, f.Since = history.Failover, EndsLeases|UndoesAcks|Deposes, from-c.Window
		f.To += deposeWithin
		if kind == frozen {
			f.Effects |= Freezes
		}
	}
	return f
}

// handovers returns a fault for each time that a node's log says it stopped leading a group. Groups
// return to their preferred leaders at times that clients cannot know.
func (c *clusterRun) handovers(log string) (all []Fault) {
	for line := range strings.Lines(log) {
		var entry struct {
			Time  time.Time
			Msg   string
			Group int
		}
		if json.Unmarshal([]byte(line), &entry) != nil || entry.Msg != "replication: stepped down" {
			continue
		}
		at := entry.Time.Sub(c.started)
		all = append(all, Fault{
			Cause: "handover", Kind: history.Move, Effects: EndsLeases | RepeatsForwards,
			Partitions: c.inGroup[entry.Group], From: at - logLag, To: at,
		})
	}
	return all
}
