package torture

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"narad/client"
	"narad/internal/testutil/testcluster"
	"narad/sim/history"
)

const (
	ballastMessage = 256 << 10
	moveTimeout    = 5 * testcluster.Timeout
)

// replace swaps each original node for a new one, up to Config.Kills of them.
func (c *clusterRun) replace() error {
	c.owned = nil // a node that has handed over its partitions takes no leases with it when it stops
	defer c.noteFault(history.Move, "", c.clock())
	for _, old := range c.running()[:min(c.Kills, c.Nodes)] {
		began := time.Now()
		if err := errors.Join(c.flow(0.5), c.join()); err != nil {
			return err
		}
		joined := time.Now()
		if err := c.decommission(old); err != nil {
			return err
		}
		c.figure(old.ID+" replaced", "join and balance in %v, decommission in %v",
			rounded(joined.Sub(began)), rounded(time.Since(joined)))
	}
	if c.Replicated { // replicas are filled, and nothing moves
		return c.flow(0.5)
	}
	return errors.Join(c.flow(0.5), c.moveFigures())
}

// produceRates returns the produces per second during moves and outside them, and the total seconds
// spent moving. Its resolution is 100 ms.
func (c *clusterRun) produceRates(moves [][2]time.Duration) (beside, without, seconds float64) {
	const step = 100 * time.Millisecond
	var sent, took [2]float64 // without a move, and with one
	var rest []time.Duration
	for _, m := range c.traffic.Messages() {
		rest = append(rest, m.Sent)
	}
	for at := rest[0]; len(rest) > 0; at += step {
		i := 0
		underWay := func(m [2]time.Duration) bool { return m[0] <= at && at < m[1] }
		if slices.ContainsFunc(moves, underWay) {
			i = 1
		}
		n, _ := slices.BinarySearch(rest, at+step)
		sent[i] += float64(n)
		took[i] += step.Seconds()
		rest = rest[n:]
	}
	return sent[1] / took[1], sent[0] / took[0], took[1]
}

// addBallast fills the partitions with acked messages, which a move must copy.
func (c *clusterRun) addBallast() error {
	payload := make([]byte, ballastMessage)
	rand.Read(payload)
	for i := range int(c.Ballast / ballastMessage) {
		partition := i / c.Topics % c.Partitions
		m := client.Outgoing{Topic: topicName(i % c.Topics), Partition: &partition, Payload: payload}
		if err := produceAndAck(c.anyClient(), m); err != nil {
			return fmt.Errorf("torture: ballast: %w", err)
		}
	}
	return nil
}

// produceAndAck produces m, and then consumes from its topic until an ack succeeds.
func produceAndAck(to *client.Client, m client.Outgoing) error {
	ctx := context.Background()
	if err := to.Produce(ctx, m); err != nil {
		return err
	}
	for {
		got, err := to.Consume(ctx, m.Topic, client.ConsumeOptions{Wait: 10 * time.Second})
		if err != nil {
			return err
		}
		if to.Ack(ctx, m.Topic, got.Handle) == nil {
			return nil
		}
	}
}

// join adds a node, and waits until it has its share of the partitions.
func (c *clusterRun) join() error {
	n, err := c.cluster.Add()
	if err != nil {
		return err
	}
	if err := c.boot(n); err != nil {
		return err
	}
	return c.awaitBalance()
}

func (c *clusterRun) decommission(n *testcluster.Node) error {
	c.servers[n].ending.Store(true) // it will eventually reject produces
	path := "/v1/cluster/members/" + n.ID + "/decommission"
	err := await("the decommission to start", testcluster.Timeout, func() error {
		return c.newest().Call(context.Background(), "POST", path, nil, nil, nil)
	})
	if err != nil {
		return err
	}
	err = await("the decommission to finish", moveTimeout, func() error {
		members, err := c.members()
		if i := slices.IndexFunc(members, func(m member) bool { return m.ID == n.ID }); i >= 0 {
			return fmt.Errorf("it is still a member: %+v", members[i])
		}
		return err
	})
	if err != nil {
		return err
	}
	return errors.Join(c.end(n, history.Stop), n.Wipe(), c.awaitBalance())
}

// awaitBalance waits until every running node is a voter with its share of partitions, and none is
// moving. With replicated topics it waits for a healthy cluster.
func (c *clusterRun) awaitBalance() error {
	if c.Replicated {
		return c.awaitHealth()
	}
	share := len(c.specs()) * c.Partitions / len(c.servers)
	return await("a balanced cluster", moveTimeout, func() error {
		members, err := c.members()
		if err != nil {
			return err
		}
		unbalanced := func(m member) bool {
			return !m.Voter || m.Outbound > 0 || m.Owned < share || m.Owned > share+1
		}
		if len(members) != len(c.servers) || slices.ContainsFunc(members, unbalanced) {
			return fmt.Errorf("the members are %+v", members)
		}
		return nil
	})
}

// moveFigures derives statistics from the targets' log lines about moves.
func (c *clusterRun) moveFigures() error {
	var freezes []time.Duration
	var spans [][2]time.Duration
	var bytes float64
	for _, p := range c.logs {
		for line := range strings.Lines(p.Log()) {
			var move struct {
				Time         time.Time
				Bytes        float64
				Took, Frozen string
			}
			if json.Unmarshal([]byte(line), &move) != nil || move.Frozen == "" {
				continue
			}
			took, _ := time.ParseDuration(move.Took)
			frozen, _ := time.ParseDuration(move.Frozen)
			end := move.Time.Sub(c.started)
			spans = append(spans, [2]time.Duration{end - took, end})
			freezes = append(freezes, frozen)
			bytes += move.Bytes
		}
	}
	if len(freezes) == 0 {
		return errors.New("torture: no node has logged a move")
	}

	slices.Sort(freezes)
	beside, without, seconds := c.produceRates(spans)
	c.figure("produces", "%.0f/s during moves, %.0f/s otherwise (ratio %.2f)",
		beside, without, beside/without)
	c.figure("moves", "%d, %.0f MB, %.0f MB/s overall", len(freezes), bytes/1e6, bytes/1e6/seconds)
	c.figure("freezes", "median %v, max %v",
		rounded(freezes[len(freezes)/2]), rounded(slices.Max(freezes)))
	return nil
}
