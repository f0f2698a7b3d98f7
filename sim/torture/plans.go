package torture

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"narad/client"
	"narad/internal/testutil/testcluster"
	"narad/sim/history"
	"narad/sim/traffic"
)

// Plan names the faults to inject into a cluster.
type Plan string

// The plans.
const (
	Calm    Plan = "calm"    // no faults; consumers ack immediately, so nothing may be redelivered
	Rolling Plan = "rolling" // each node in turn is stopped for a second
	Outage  Plan = "outage"  // all nodes but one are killed in turn, then all return
	Storm   Plan = "storm"   // Config.Kills random kills, stops and network partitions
	Replace Plan = "replace" // each original node is replaced by a new one and decommissioned
	Churn   Plan = "churn"   // each node in turn is killed, and then as for Replace
	Deploy  Plan = "deploy"  // each node in turn is frozen, while the [traffic.Workers] are redeployed
	Wipe    Plan = "wipe"    // Config.Kills nodes lose their disks, amid freezes, cuts and kills
)

var plans = map[Plan]func(*clusterRun) error{
	Calm: (*clusterRun).calm, Rolling: (*clusterRun).rolling, Outage: (*clusterRun).outage,
	Storm: (*clusterRun).storm, Replace: (*clusterRun).replace, Churn: (*clusterRun).churn,
	Deploy: (*clusterRun).deploy, Wipe: (*clusterRun).wipe,
}

// Valid reports whether there is such a plan.
func (p Plan) Valid() bool { return plans[p] != nil }

// Replicable reports whether the plan can run with Config.Replicated.
func (p Plan) Replicable() bool {
	return slices.Contains([]Plan{Calm, Rolling, Replace, Deploy, Wipe}, p)
}

// CutsLinks reports whether the plan uses Config.Network.
func (p Plan) CutsLinks() bool { return p == Storm || p == Wipe }

// flow waits until clients have acked that many seconds' worth of messages at the target rate, so
// that a slow machine does not weaken the test.
func (c *clusterRun) flow(seconds float64) error {
	want := c.traffic.Counts().Acked + int(seconds*float64(c.Rate))
	return await("messages to flow", 2*testcluster.Timeout, func() error {
		if left := want - c.traffic.Counts().Acked; left > 0 {
			return fmt.Errorf("%d acks are missing", left)
		}
		return nil
	})
}

func (c *clusterRun) calm() error { return c.flow(2) }

func (c *clusterRun) rolling() error {
	for _, n := range c.running() {
		if err := c.flow(0.5); err != nil {
			return err
		}
		held := c.takeLeases()
		if err := c.bounce(history.Stop, time.Second, n); err != nil {
			return err
		}
		for _, l := range held {
			if c.traffic.Finish(l) && !c.Replicated && slices.Contains(c.owned[n.ID], l.Partition) {
				c.report.Resumed++
			}
		}
		if c.Replicated { // as an operator would, so that each group keeps its majority
			if err := c.awaitHealth(); err != nil {
				return err
			}
		}
	}
	return c.flow(0.5)
}

// takeLeases consumes a few messages for each partition, as jobs that run through a restart. The
// ordinary consumers seldom hold a lease for that long.
func (c *clusterRun) takeLeases() []traffic.Lease {
	batches := make([][]traffic.Lease, 4*c.Topics*c.Partitions)
	var consumers sync.WaitGroup
	for i := range batches {
		consumers.Go(func() { batches[i] = c.traffic.Take(topicName(i % c.Topics)) })
	}
	consumers.Wait()
	return slices.Concat(batches...)
}

func (c *clusterRun) churn() error {
	for _, n := range c.shuffled() {
		if err := errors.Join(c.flow(1), c.bounce(history.Crash, c.below(time.Second), n)); err != nil {
			return err
		}
	}
	return c.replace()
}

func (c *clusterRun) deploy() error {
	var urls []string
	for _, n := range c.running() {
		urls = append(urls, n.URL())
	}
	c.workers = c.traffic.StartWorkers(c.Visibility, func() *client.Client {
		to, _ := client.New(strings.Join(urls, ","), client.Options{}) // boot has used each URL
		return to
	})
	for _, n := range c.shuffled() {
		if err := errors.Join(c.flow(1), c.freeze(n, c.Visibility+c.below(c.Visibility))); err != nil {
			return err
		}
	}
	return c.flow(1)
}

// drainJobs lets the workers, if there are any, empty their topics.
func (c *clusterRun) drainJobs() error {
	if c.workers == nil {
		return nil
	}
	c.workers.Finish()
	err := await("the last job", 2*testcluster.Timeout, func() error {
		return c.isEmpty(traffic.JobTopic, traffic.DeadJobTopic)
	})
	c.workers.Stop()
	j := c.workers.Check(true, c.traffic.History().Faults, func(string) bool { return false })
	c.report.Jobs = j
	c.figure("jobs", "%d accepted, %d completed, %d dead-lettered", j.Accepted, j.Completed, j.Dead)
	c.figure("deploys", "%d, which interrupted %d handlers; %d lost their lease",
		j.Deploys, j.Interrupted, j.LostLeases)
	return err
}

// freeze pauses a node with SIGSTOP.
func (c *clusterRun) freeze(n *testcluster.Node, d time.Duration) error {
	defer c.noteFault(history.Pause, n.ID, c.clock())
	c.report.Pauses++
	if err := n.Process().Freeze(); err != nil {
		return err
	}
	time.Sleep(d)
	return n.Process().Thaw()
}

// bounce stops or kills nodes, and restarts them after a delay.
func (c *clusterRun) bounce(how history.FaultKind, down time.Duration, nodes ...*testcluster.Node) error {
	for _, n := range nodes {
		if err := c.end(n, how); err != nil {
			return err
		}
	}
	time.Sleep(down)
	return c.boot(nodes...)
}

// shuffled returns the running nodes in random order.
func (c *clusterRun) shuffled() []*testcluster.Node {
	nodes := c.running()
	c.rng.Shuffle(len(nodes), func(i, j int) { nodes[i], nodes[j] = nodes[j], nodes[i] })
	return nodes
}

func (c *clusterRun) outage() error {
	victims := c.shuffled()[1:]
	for _, n := range victims {
		if err := errors.Join(c.flow(0.5), c.end(n, history.Crash)); err != nil {
			return err
		}
		began := time.Now()
		if err := c.sendAround(n); err != nil {
			return err
		}
		c.figure(n.ID+" killed",
			"a new message for its partition was delivered after %v", rounded(time.Since(began)))
	}
	return errors.Join(c.flow(0.5), c.boot(victims...))
}

// sendAround produces to a partition of a node that is down, and waits for the delivery.
func (c *clusterRun) sendAround(down *testcluster.Node) error {
	owned := c.owned[down.ID]
	at := owned[len(owned)-1] // the dead-letter topic comes first
	name, err := c.traffic.Send(at)
	return await("a rerouted message", testcluster.Timeout, func() error {
		if err != nil { // mayFail has judged it
			name, err = c.traffic.Send(at)
		}
		delivers := func(call history.Call) bool { return call.Op == history.Deliver && call.Message == name }
		if !slices.ContainsFunc(c.traffic.History().Calls, delivers) {
			return client.ErrEmpty
		}
		return nil
	})
}

func (c *clusterRun) storm() (err error) {
	for i := 0; i < c.Kills && err == nil && c.ctx.Err() == nil; i++ {
		time.Sleep(c.below(2 * c.Window))
		nodes := c.shuffled()
		switch n := c.rng.IntN(10); {
		case n < 4 && c.Network != nil:
			err = c.cut(nodes[0], nodes[1:2+c.rng.IntN(len(nodes)-1)], c.faultDuration())
		case n < 6 && c.Stops:
			err = c.bounce(history.Stop, c.faultDuration(), nodes[0])
		case n < 7:
			err = c.bounce(history.Crash, c.faultDuration(), nodes[:2]...)
		default:
			err = c.bounce(history.Crash, c.faultDuration(), nodes[0])
		}
	}
	if c.Network != nil {
		c.figure("cuts", "%d, by %v", c.report.Cuts, c.Network)
	}
	return err
}

// faultDuration picks a duration that ends before a reroute, after it, or after the node is marked
// dead.
func (c *clusterRun) faultDuration() time.Duration {
	switch n := c.rng.IntN(20); {
	case n == 0:
		return 35 * time.Second
	case n < 10:
		return c.below(10 * time.Second)
	}
	return c.below(time.Second)
}

// cut temporarily blocks traffic between a node and others, in one or both directions.
func (c *clusterRun) cut(n *testcluster.Node, others []*testcluster.Node, d time.Duration) error {
	defer c.noteFault(history.Cut, n.ID, c.clock())
	c.report.Cuts++
	way := c.rng.IntN(4)
	set := func(cut bool) (err error) {
		for _, other := range others {
			if way != 0 {
				err = errors.Join(err, c.Network.SetCut(n, other, cut))
			}
			if way != 1 {
				err = errors.Join(err, c.Network.SetCut(other, n, cut))
			}
		}
		return err
	}
	if err := set(true); err != nil {
		return err
	}
	time.Sleep(d)
	return set(false)
}
