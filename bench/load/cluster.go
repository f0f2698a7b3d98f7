package load

import (
	"bytes"
	"encoding/json"
	"errors"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"narad/internal/testcluster"
)

// Placement determines which nodes the clients connect to.
type Placement string

// Placements. AtOwner and OffOwner send single messages to partition 0 through a third node.
const (
	Everywhere Placement = "at all nodes"
	AtOneNode  Placement = "at one node" // consumers only; producers use all nodes
	AtOwner    Placement = "at the owner"
	OffOwner   Placement = "at another node"
)

// ClusterResult holds the results of a cluster run. CPU time is summed over all nodes.
type ClusterResult struct {
	Result
	Nodes     int       `json:"nodes"`
	Placement Placement `json:"consumers"`
	// fraction of messages consumed at a node other than the owner
	Remote float64 `json:"remote_share"`
}

// RunCluster runs a load against nodes, which must be ready.
func RunCluster(s Spec, nodes []*testcluster.Node, p Placement) (ClusterResult, error) {
	t := &nodeSet{remote: remote{server: &Server{Host: nodes[0].API}}, nodes: nodes, placement: p}
	if p == AtOwner || p == OffOwner {
		t.produceQuery = "?partition=0"
	}
	r, err := run(s, t)
	remoteShare := float64(t.foreign.Load()) / float64(max(t.delivered.Load(), 1))
	return ClusterResult{Result: r, Nodes: len(nodes), Placement: p, Remote: remoteShare}, err
}

// nodeSet is the target for a cluster.
type nodeSet struct {
	remote
	nodes     []*testcluster.Node
	placement Placement
	delivered atomic.Int64
	foreign   atomic.Int64 // deliveries at a node other than the owner
}

func (t *nodeSet) cpu() (sum time.Duration) {
	for _, n := range t.nodes {
		d, _ := processCPU(n.Process().Pid())
		sum += d
	}
	return sum
}

func (t *nodeSet) awaitIdle() time.Duration { return awaitIdle(t.cpu, idleLimit) }

func (t *nodeSet) park(n int) (func(), error) {
	var hosts []string
	for i := range n { // park consumers for every topic on every node
		hosts = append(hosts, t.nodes[i/idleTopics%len(t.nodes)].API)
	}
	return t.parkAt(hosts)
}

// owners returns the index of each partition's owner node.
func (t *nodeSet) owners(topic string) (owners []int, err error) {
	var described struct {
		Partitions []struct {
			Owner string `json:"owner_node"`
		} `json:"partition_stats"`
	}
	text, err := t.nodes[0].Get("/v1/topics/" + topic)
	err = errors.Join(err, json.Unmarshal([]byte(text), &described))
	for _, p := range described.Partitions {
		i := slices.IndexFunc(t.nodes, func(n *testcluster.Node) bool { return n.ID == p.Owner })
		owners = append(owners, max(i, 0))
	}
	return owners, err
}

// nodesOf returns the node indexes for the i-th producer and consumer.
func (t *nodeSet) nodesOf(i, owner int) (producer, consumer int) {
	n := len(t.nodes)
	switch t.placement {
	case AtOneNode:
		return i % n, 0
	case AtOwner:
		return (owner + 1) % n, owner
	case OffOwner:
		return (owner + 1) % n, (owner + 2) % n
	}
	return i % n, i % n
}

func (t *nodeSet) start(
	topic string, s Spec, ps []*producer, cs []*consumer, batch int,
) (wait func() error, abandon func(), err error) {
	owners, err := t.owners(topic)
	if err != nil {
		return nil, nil, err
	}
	t.hosts = nil
	for i := range ps {
		at, _ := t.nodesOf(i, owners[0])
		t.hosts = append(t.hosts, t.nodes[at].API)
	}
	for i, c := range cs {
		_, at := t.nodesOf(i, owners[0])
		t.hosts = append(t.hosts, t.nodes[at].API)
		c.seen = func(got []received) { t.count(got, owners, at) }
	}
	return t.remote.start(topic, s, ps, cs, batch)
}

// count tallies the messages consumed at node at, taking each partition from the receipt handle.
func (t *nodeSet) count(got []received, owners []int, at int) {
	t.delivered.Add(int64(len(got)))
	for _, m := range got {
		number, _, _ := bytes.Cut(m.handle, []byte(":"))
		if p, err := strconv.Atoi(string(number)); err == nil && owners[p] != at {
			t.foreign.Add(1)
		}
	}
}
