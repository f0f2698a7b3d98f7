package torture

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"time"

	"narad/internal/testcluster"
)

const (
	// deposeWithin is how long a leader that has lost its majority may go on serving (REP-04).
	deposeWithin = 2 * time.Second
	// longestDisturbance is long enough for an election, and for the old leader to step down.
	longestDisturbance = 4 * time.Second
	probeEvery         = 50 * time.Millisecond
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

// destroy kills a node and deletes its directory. It returns how long it then took until every
// partition had both accepted and delivered a message. That need not be the same one, which would
// measure the backlog of a partition whose consumers barely keep up.
func (c *clusterRun) destroy(n *testcluster.Node) (time.Duration, error) {
	from := c.clock()
	c.wiped++
	if err := c.end(n, killed); err != nil {
		return 0, err
	}
	c.mu.Lock()
	dead, firstMessage, firstDelivery := c.clock(), len(c.messages), len(c.history.deliveries)
	c.mu.Unlock()

	var probes sync.WaitGroup
	defer probes.Wait()
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	silent := slices.DeleteFunc(slices.Clone(c.partitions), func(p Partition) bool {
		return p.Topic == DeadLetterTopic
	})
	refusing := slices.Clone(silent)
	var resumed time.Duration
	// strike removes p from one of those lists. It requires mu.
	strike := func(list *[]Partition, p Partition, at time.Duration) {
		if i := slices.Index(*list, p); i >= 0 {
			*list, resumed = slices.Delete(*list, i, i+1), max(resumed, at)
		}
	}
	// The producers would leave some partitions without a message for a while.
	for _, p := range slices.Clone(silent) {
		rng := rand.New(rand.NewPCG(c.Seed, c.rng.Uint64()))
		probes.Go(func() {
			for waiting := true; waiting && ctx.Err() == nil; sleep(ctx, probeEvery) {
				m, number := c.newMessageTo(p.Topic, rng)
				m.Partition = &p.Index
				result := c.send(m, number)
				c.mu.Lock()
				if result == ok {
					strike(&refusing, p, c.clock())
				}
				waiting = slices.Contains(refusing, p) || slices.Contains(silent, p)
				c.mu.Unlock()
			}
		})
	}
	err := await("consumption to resume", testcluster.Timeout, func() error {
		c.mu.Lock()
		defer c.mu.Unlock()
		for _, d := range c.history.deliveries[firstDelivery:] {
			if d.call > dead || d.message >= firstMessage { // or else n may have leased it
				strike(&silent, Partition{d.copy.topic, d.copy.partition}, d.ret)
			}
		}
		if len(silent)+len(refusing) > 0 {
			return fmt.Errorf("%s was killed; %v deliver nothing, and %v accept nothing",
				n.ID, silent, refusing)
		}
		return nil
	})
	c.mu.Lock()
	took := resumed - from
	c.mu.Unlock()
	return took, errors.Join(err, n.Wipe())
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
		f.Effects = EndsLeases
	case kind == moving: // see handovers
	case kind == killed && c.healthy:
		f.Effects, f.Since = EndsLeases|UndoesAcks, from-c.Window
	default: // a leader may have lost its majority, and still be running
		f.Effects, f.Since = EndsLeases|UndoesAcks|Deposes, from-c.Window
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
			Cause: "handover", Effects: EndsLeases | RepeatsForwards,
			Partitions: c.inGroup[entry.Group], From: at - logLag, To: at,
		})
	}
	return all
}
