package torture

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/url"
	"slices"
	"strings"
	"time"

	"narad/client"
	"narad/internal/testutil/testcluster"
	"narad/sim/history"
	"narad/sim/traffic"
)

// clusterRun is a run on several nodes. Each client request goes to a random running node.
type clusterRun struct {
	*run
	cluster *testcluster.Cluster
	servers map[*testcluster.Node]*server // the running nodes
	// partitions lists every partition, and owned those of each node. owned is emptied when moves
	// begin, because the owners are unknown from then on.
	partitions []history.Partition
	owned      map[string][]history.Partition
	inGroup    map[int][]history.Partition // by replication group
	workers    *traffic.Workers            // nil until they start
	logs       []*testcluster.Process      // every process ever started
	healthy    bool                        // there has been no fault since awaitHealth
}

// clusterSlack is how late a lease may expire in a cluster. A forwarded one begins only when its
// owner learns of the delivery, which may be after the client has.
const clusterSlack = 250 * time.Millisecond

// runCluster is Run for more than one node.
func (r *run) runCluster() (*Report, error) {
	plan := plans[r.Plan]
	if plan == nil {
		return nil, fmt.Errorf("torture: unknown plan %q", r.Plan)
	}
	if r.Replicated && !r.Plan.Replicable() {
		return nil, fmt.Errorf("torture: plan %q does not support replicated topics", r.Plan)
	}
	nodes, err := testcluster.New(testcluster.Config{
		Binary: r.Binary, Dir: r.Dir, Nodes: r.Nodes, Network: r.Network, Env: []string{smallLedgers},
	})
	if err != nil {
		return nil, err
	}
	c := &clusterRun{run: r, cluster: nodes, servers: map[*testcluster.Node]*server{}}
	defer c.cleanUp()
	if err := c.boot(nodes.Nodes...); err != nil {
		return nil, err
	}
	load := func() error { return c.traffic.Load(func() error { return plan(c) }) }
	for _, step := range []func() error{
		c.spreadTopics, c.learnOwners, c.addBallast, load, c.drainJobs, c.drainTwice,
	} {
		if err := step(); err != nil {
			return nil, err
		}
	}
	if r.Replicated && r.Plan != Calm {
		for _, p := range c.logs {
			r.traffic.Declare(c.handovers(p.Log())...)
		}
	}
	if n := r.report.Resumed; n > 0 {
		c.figure("resumed leases", "%d were acked after their owner had restarted", n)
	}
	v := r.check()
	if !v.Passed() {
		// "narad-sim check" cannot ask the nodes, so it wants a drain that outlasts a lease.
		err = r.traffic.Drain(func() error { time.Sleep(r.Visibility); return nil })
		v.History = r.traffic.History()
	}
	return v, err
}

// cleanUp stops the cluster and saves every process's log next to the data.
func (c *clusterRun) cleanUp() {
	if c.workers != nil {
		c.workers.Stop()
	}
	c.cluster.Close()
	for _, l := range c.servers {
		l.client.Close()
	}
	for _, p := range c.logs {
		p.SaveLog() // best effort: only needed to debug a failure
	}
}

// running returns the running nodes, in order.
func (c *clusterRun) running() []*testcluster.Node {
	return slices.DeleteFunc(slices.Clone(c.cluster.Nodes), func(n *testcluster.Node) bool {
		return c.servers[n] == nil
	})
}

// publish gives the clients the list of running nodes.
func (c *clusterRun) publish() {
	var nodes []traffic.Node
	for _, l := range c.servers {
		nodes = append(nodes, c.node(l))
	}
	c.traffic.SetNodes(nodes...)
}

func (c *clusterRun) anyClient() *client.Client {
	nodes := c.running()
	return c.servers[nodes[rand.IntN(len(nodes))]].client
}

// boot starts nodes, and lets clients use each one when it is ready.
func (c *clusterRun) boot(nodes ...*testcluster.Node) error {
	began := time.Now()
	for _, n := range nodes {
		if err := n.Start(); err != nil {
			return err
		}
		c.logs = append(c.logs, n.Process())
	}
	for _, n := range nodes {
		if err := n.AwaitReady(); err != nil {
			return err
		}
		to, err := c.connect(n.API)
		if err != nil {
			return err
		}
		c.servers[n] = &server{name: n.ID, process: n.Process(), client: to}
		c.boots = append(c.boots, time.Since(began))
		c.publish()
	}
	return nil
}

// end stops or kills a node. Clients keep sending to it until it has exited.
func (c *clusterRun) end(n *testcluster.Node, how history.FaultKind) (err error) {
	l, from := c.servers[n], c.clock()
	if !n.Running() {
		return fmt.Errorf("torture: %s exited unexpectedly:\n%s", n.ID, l.process.Log())
	}
	l.ending.Store(true)
	if how == history.Crash {
		c.report.Kills++
		err = n.Kill()
	} else {
		c.report.Stops++
		err = n.Stop()
	}
	c.noteFault(how, n.ID, from)
	delete(c.servers, n)
	c.publish()
	l.client.Close()
	if lines := l.process.ErrorLines(true); err == nil && len(lines) > 0 {
		err = fmt.Errorf("torture: %s wrote unexpected output: %s", n.ID, strings.Join(lines, ""))
	}
	return err
}

// cutLinger is how long a link may stay silent after a network partition heals, while TCP backs
// off.
const cutLinger = 10 * time.Second

// noteFault declares a fault that ends now. A fault of one node affects only its own partitions.
func (c *clusterRun) noteFault(kind history.FaultKind, node string, from time.Duration) {
	f := history.Fault{Kind: kind, Start: from, End: c.clock(), Partitions: c.partitions}
	switch {
	case c.Replicated:
		c.traffic.Declare(c.withThreeCopies(f)...)
	case kind == history.Cut:
		f.End += cutLinger
		c.traffic.Declare(f)
	case kind == history.Move:
		c.traffic.Declare(f)
	default:
		f.Node, f.Partitions = node, append([]history.Partition{}, c.owned[node]...) // nil stands for all
		c.traffic.Declare(f)
	}
	c.healthy = false
	c.reportProgress("under load")
}

// await waits until check returns nil.
func await(what string, timeout time.Duration, check func() error) error {
	for deadline := time.Now().Add(timeout); ; time.Sleep(50 * time.Millisecond) {
		if err := check(); err == nil {
			return nil
		} else if time.Now().After(deadline) {
			return fmt.Errorf("torture: waited %v for %s: %w", timeout, what, err)
		}
	}
}

// eachPartition fetches the topics' partition statistics from a random node.
func (c *clusterRun) eachPartition(
	topics []string, visit func(topic string, p client.PartitionStats) error,
) error {
	for _, topic := range topics {
		t, err := c.anyClient().Topic(context.Background(), topic)
		for _, p := range t.PartitionStats {
			err = errors.Join(err, visit(t.Name, p))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// spreadTopics creates the topics and waits until every node knows them. On a busy machine an
// election can happen at any time, during which a node that lacks a topic returns 503.
func (c *clusterRun) spreadTopics() error {
	return await("the topics", testcluster.Timeout, func() error {
		err := c.createTopics(c.anyClient())
		for _, l := range c.servers {
			for _, topic := range c.traffic.Topics() {
				if err == nil {
					_, err = l.client.Topic(context.Background(), topic)
				}
			}
		}
		return err
	})
}

// learnOwners waits until no partition is moving, and records each one's owner.
func (c *clusterRun) learnOwners() error {
	if err := c.awaitBalance(); err != nil {
		return err
	}
	return await("the owners", testcluster.Timeout, func() error {
		c.partitions = nil
		c.owned = map[string][]history.Partition{}
		c.inGroup = map[int][]history.Partition{}
		return c.eachPartition(c.traffic.Topics(), func(topic string, p client.PartitionStats) error {
			partition := history.Partition{Topic: topic, Index: p.Index}
			c.partitions = append(c.partitions, partition)
			c.owned[p.Owner] = append(c.owned[p.Owner], partition)
			if r := p.Replication; r != nil {
				c.inGroup[r.Group] = append(c.inGroup[r.Group], partition)
			}
			return nil
		})
	})
}

// drainTwice drains the queue, restarts all nodes, and consumes anything that is redelivered
// (REC-07).
func (c *clusterRun) drainTwice() error {
	c.reportProgress("draining")
	if err := c.drain(); err != nil {
		return err
	}
	nodes, underLoad := c.running(), c.report.Stops
	for _, n := range nodes {
		if err := c.end(n, history.Stop); err != nil {
			return err
		}
	}
	c.report.Stops = underLoad
	if err := c.boot(nodes...); err != nil {
		return err
	}
	return c.drain()
}

// drain consumes until the nodes report that no messages are left.
func (c *clusterRun) drain() error {
	return c.traffic.Drain(func() error {
		return await("an empty queue", testcluster.Timeout+c.Visibility, func() error {
			return c.isEmpty(c.traffic.Topics()...)
		})
	})
}

// isEmpty looks twice, because a dead letter can leave its source after the check of the WALs.
func (c *clusterRun) isEmpty(topics ...string) error {
	return cmp.Or(c.looksEmpty(topics), c.looksEmpty(topics))
}

func (c *clusterRun) looksEmpty(topics []string) error {
	members, err := c.members()
	if err != nil {
		return err
	}
	for _, m := range members {
		if m.Status == nil || m.Status.Backlog > 0 {
			return fmt.Errorf("%s has not dispatched all messages", m.ID)
		}
	}
	return c.eachPartition(topics, func(topic string, p client.PartitionStats) error {
		if p.Backlog == nil || p.FirstUnconsumed < p.HighWatermark {
			return fmt.Errorf("%s/%d has messages: %+v", topic, p.Index, p.Backlog)
		}
		return nil
	})
}

// member is the part of GET /v1/cluster/members that a run reads.
type member struct {
	ID       string `json:"id"`
	Owned    int    `json:"owned_partitions"`
	Outbound int    `json:"outbound_moves"`
	Voter    bool   `json:"voter"`
	Status   *struct {
		Backlog int `json:"dispatch_backlog"`
	} `json:"node_status"`
}

// members queries the newest node, which is never the one being decommissioned.
func (c *clusterRun) members() ([]member, error) {
	var resp struct{ Members []member }
	err := c.newest().Call(context.Background(), "GET", "/v1/cluster/members",
		url.Values{"detail": {"true"}}, nil, &resp)
	return resp.Members, err
}

func (c *clusterRun) newest() *client.Client {
	nodes := c.running()
	return c.servers[nodes[len(nodes)-1]].client
}
