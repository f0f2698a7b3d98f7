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
	"strconv"
	"strings"
	"sync"
	"time"

	"narad/internal/testutil/testcluster"
	"narad/sim/history"
	"narad/sim/traffic"
)

const (
	// deposeWithin is how long a leader that has lost its majority may go on serving (REP-04).
	deposeWithin = 2 * time.Second
	// longestDisturbance is long enough for an election, and for the old leader to step down.
	longestDisturbance = 4 * time.Second
	probeEvery         = 50 * time.Millisecond
	probeCount         = 8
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
			err = c.bounce(history.Crash, c.below(time.Second), c.shuffled()[0])
		}
		if err := errors.Join(err, c.awaitHealth()); err != nil {
			return err
		}
		refills = append(refills, time.Since(restarted))
	}

	c.figure("wipes", "%d, with %d cuts by %v", c.wiped, c.report.Cuts, c.Network)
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
	if err := c.end(n, history.Crash); err != nil {
		return 0, err
	}
	dead, firstMessage, seen := c.clock(), c.traffic.Counts().Sent, len(c.traffic.History().Calls)

	var probes sync.WaitGroup
	ctx, stop := context.WithCancel(context.Background())
	progress := map[history.Partition]*resumption{}
	for _, p := range c.partitions {
		if p.Topic != deadLetterTopic {
			r := &resumption{}
			progress[p] = r
			probes.Go(func() { r.accepted = c.probe(ctx, p) })
		}
	}
	// A partition has Timeout for each step through its backlog.
	var err error
	for waiting := slices.Collect(maps.Keys(progress)); len(waiting) > 0 && err == nil; {
		err = await("consumption to resume", testcluster.Timeout, func() error {
			advanced := false
			for _, d := range c.traffic.History().Calls[seen:] {
				seen++
				r := progress[history.Partition{Topic: d.Topic, Index: d.Partition}]
				number, _ := strconv.Atoi(d.Message) // the history objects to any other name
				isNew := number >= firstMessage
				if d.Op != history.Deliver || r == nil || r.done || d.Start <= dead && !isNew { // n may have leased it
					continue
				}
				r.delivered, r.done = cmp.Or(r.delivered, d.End), isNew
				advanced = advanced || isNew || d.Offset > r.highest
				r.highest = max(r.highest, d.Offset)
			}
			waiting = slices.DeleteFunc(waiting, func(p history.Partition) bool { return progress[p].done })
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
func (c *clusterRun) probe(ctx context.Context, p history.Partition) time.Duration {
	var first time.Duration
	for accepted := 0; accepted < probeCount && ctx.Err() == nil; traffic.Sleep(ctx, probeEvery) {
		if _, err := c.traffic.Send(p); err == nil {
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

// withThreeCopies returns what a fault means for replicated topics. Clients do not know the
// leaders, so it applies to all partitions.
func (c *clusterRun) withThreeCopies(f history.Fault) []history.Fault {
	switch {
	case f.Kind == history.Move: // see handovers
		return nil
	case f.Kind == history.Stop, f.Kind == history.Crash && c.healthy:
	default: // a leader may have lost its majority, and still be running
		f.Kind, f.End = history.Failover, f.End+deposeWithin
	}
	return []history.Fault{f}
}

// handovers returns a fault for each time that a node's log says it stopped leading a group. Groups
// return to their preferred leaders at times that clients cannot know.
func (c *clusterRun) handovers(log string) (all []history.Fault) {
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
		if hit := c.inGroup[entry.Group]; hit != nil {
			all = append(all, history.Fault{Kind: history.Move, Partitions: hit, Start: max(at-logLag, 0), End: at})
		}
	}
	return all
}
