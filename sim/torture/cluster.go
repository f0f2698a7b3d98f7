package torture

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"
	"time"

	"narad/client"
	"narad/internal/testutil/testcluster"
	"narad/sim/history"
)

// clusterRun is a run on several nodes. Each client request goes to a random running node.
type clusterRun struct {
	*run
	cluster *testcluster.Cluster
	servers map[*testcluster.Node]*server // the running nodes
	// partitions lists every partition, and owned those of each node. owned is emptied when moves
	// begin, because the owners are unknown from then on.
	partitions []Partition
	owned      map[string][]Partition
	inGroup    map[int][]Partition // by replication group
	figures    [][2]string
	logs       []*testcluster.Process // every process ever started
	healthy    bool                   // there has been no fault since awaitHealth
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
	r.seen.evidence = &evidence{run: r, realTime: true}
	r.seen.evidence.Replicated = func(string) bool { return r.Replicated }
	r.seen.evidence.Header = history.Header{Nodes: r.Nodes, CrashWindow: r.Window, Slack: clusterSlack}
	defer c.cleanUp()
	if err := c.boot(nodes.Nodes...); err != nil {
		return nil, err
	}
	load := func() error { return c.underLoad(func() error { return plan(c) }) }
	for _, step := range []func() error{
		c.spreadTopics, c.learnOwners, c.addBallast, load, c.drainJobs, c.drainTwice,
	} {
		if err := step(); err != nil {
			return nil, err
		}
	}
	if r.Replicated && r.Plan != Calm {
		for _, p := range c.logs {
			r.seen.evidence.Faults = append(r.seen.evidence.Faults, c.handovers(p.Log())...)
		}
	}
	r.reportProgress("checking")
	v := r.check(r.clock())
	v.Shape = fmt.Sprintf("%d nodes, plan %s, %s", r.Nodes, r.Plan, v.Shape)
	if r.Replicated {
		v.Shape += ", three copies"
	}
	if v.Resumed = r.seen.resumed(); v.Resumed > 0 {
		c.figure("resumed leases", "%d were acked after their owner had restarted", v.Resumed)
	}
	v.Figures = c.figures
	return v, nil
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

func (c *clusterRun) figure(name, format string, args ...any) {
	c.figures = append(c.figures, [2]string{name, fmt.Sprintf(format, args...)})
}

// running returns the running nodes, in order.
func (c *clusterRun) running() []*testcluster.Node {
	return slices.DeleteFunc(slices.Clone(c.cluster.Nodes), func(n *testcluster.Node) bool {
		return c.servers[n] == nil
	})
}

// publish gives the clients the list of running nodes.
func (c *clusterRun) publish() { c.targets.Store(new(slices.Collect(maps.Values(c.servers)))) }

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
func (c *clusterRun) end(n *testcluster.Node, how faultKind) (err error) {
	l, from := c.servers[n], c.clock()
	if !n.Running() {
		return fmt.Errorf("torture: %s exited unexpectedly:\n%s", n.ID, l.process.Log())
	}
	l.ending.Store(true)
	if how == killed {
		c.killed++
		err = n.Kill()
	} else {
		c.stopped++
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

// faultKind is a fault that a plan injects.
type faultKind string

const (
	killed  faultKind = "kill"
	stopped faultKind = "stop"
	frozen  faultKind = "freeze"
	moving  faultKind = "moves"
	cutOff  faultKind = "network partition"
)

// cutLinger is how long a link may stay silent after a network partition heals, while TCP backs
// off.
const cutLinger = 10 * time.Second

// noteFault records a fault that ends now.
func (c *clusterRun) noteFault(kind faultKind, node string, from time.Duration) {
	e := c.seen.evidence
	e.Faults = append(e.Faults, c.effectsOf(kind, node, from, c.clock())...)
	c.healthy = false
	c.reportProgress("under load")
}

// effectsOf returns what the delivery contract allows after a fault.
func (c *clusterRun) effectsOf(kind faultKind, node string, from, to time.Duration) []Fault {
	if c.Replicated {
		return []Fault{c.replicatedEffects(kind, from, to)}
	}
	onOwned := Fault{Cause: string(kind), Node: node, Partitions: c.owned[node], From: from, To: to}
	onAll := onOwned
	onAll.Node, onAll.Partitions = "", c.partitions

	switch kind {
	case stopped:
		onOwned.Kind, onOwned.Effects = history.Stop, EndsLeases
		onOwned.certain, onOwned.saves = true, true
		return []Fault{onOwned}
	case killed:
		onOwned.Kind, onOwned.Effects = history.Crash, EndsLeases|UndoesAcks
		onOwned.certain = true
		onOwned.Since = from - c.Window
		// The node was also committing the messages that it had accepted, to any partition.
		onAll.Effects = HidesCommits | Unavailable
		return []Fault{onOwned, onAll}
	case cutOff:
		onAll.Kind, onAll.Effects = history.Cut, HidesCommits|Unavailable
		onAll.linger = cutLinger
	case frozen:
		onOwned.Kind, onOwned.Effects = history.Pause, Freezes
		onAll.Effects = HidesCommits | Unavailable
		return []Fault{onOwned, onAll}
	case moving:
		onAll.Kind, onAll.Effects = history.Move, EndsLeases|RepeatsForwards
	}
	return []Fault{onAll}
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
		t, err := c.now().client.Topic(context.Background(), topic)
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
		err := c.createTopics()
		for _, l := range c.servers {
			for _, topic := range c.topics() {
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
		c.owned = map[string][]Partition{}
		c.inGroup = map[int][]Partition{}
		return c.eachPartition(c.topics(), func(topic string, p client.PartitionStats) error {
			partition := Partition{topic, p.Index}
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
	nodes, underLoad := c.running(), c.stopped
	for _, n := range nodes {
		if err := c.end(n, stopped); err != nil {
			return err
		}
	}
	c.stopped = underLoad
	if err := c.boot(nodes...); err != nil {
		return err
	}
	return c.drain()
}

// drain consumes until the nodes report that no messages are left.
func (c *clusterRun) drain() error {
	return c.draining(drainWait, func() error {
		return await("an empty queue", testcluster.Timeout+c.Visibility, func() error {
			return c.isEmpty(c.topics()...)
		})
	})
}

// draining runs consumers that ack everything but poison, until done returns.
func (r *run) draining(wait time.Duration, done func() error) error {
	r.halt.Store(false)
	defer r.clients.Wait()
	defer r.halt.Store(true)
	topics := r.topics()
	for i := range max(r.Consumers, len(topics)) {
		r.clients.Go(func() {
			for drainer := (consumer{run: r}); !r.halt.Load(); {
				if d, got := drainer.consume(context.Background(), topics[i%len(topics)], wait); got {
					r.finish(d)
				}
			}
		})
	}
	return done()
}

const drainWait = 200 * time.Millisecond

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
