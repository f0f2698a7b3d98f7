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
	"narad/internal/fleet"
)

const (
	ballastMessage = 256 << 10
	movePatience   = 5 * fleet.Patience
)

// replace lets a new node take the place of each founder, or of the first Config.Kills ones.
func (c *clusterRun) replace() error {
	defer c.noteFault(moving, "", c.clock())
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
	return errors.Join(c.flow(0.5), c.moveFigures())
}

// addBallast fills the partitions with messages that are acked at once. A move must copy them.
func (c *clusterRun) addBallast() error {
	ctx, payload := context.Background(), make([]byte, ballastMessage)
	rand.Read(payload)
	for i := range int(c.Ballast / ballastMessage) {
		to, topic, partition := c.now().client, topicName(i%c.Topics), i/c.Topics%c.Partitions
		err := to.Produce(ctx, client.Outgoing{Topic: topic, Partition: &partition, Payload: payload})
		for acked := false; err == nil && !acked; {
			var m *client.Message
			if m, err = to.Consume(ctx, topic, client.ConsumeOptions{Wait: 10 * time.Second}); err == nil {
				acked = to.Ack(ctx, topic, m.Handle) == nil
			}
		}
		if err != nil {
			return fmt.Errorf("torture: ballast: %w", err)
		}
	}
	return nil
}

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

func (c *clusterRun) decommission(n *fleet.Node) error {
	c.lives[n].ending.Store(true) // it refuses produces in the end
	path := "/v1/cluster/members/" + n.ID + "/decommission"
	err := await("the begin of a decommission", fleet.Patience, func() error {
		return c.newest().Call(context.Background(), "POST", path, nil, nil, nil)
	})
	if err != nil {
		return err
	}
	err = await("the end of a decommission", movePatience, func() error {
		members, err := c.members()
		if i := slices.IndexFunc(members, func(m member) bool { return m.ID == n.ID }); i >= 0 {
			return fmt.Errorf("it is still a member: %+v", members[i])
		}
		return err
	})
	if err != nil {
		return err
	}
	return errors.Join(c.end(n, stopped), n.Wipe(), c.awaitBalance())
}

// awaitBalance waits until each node that runs votes and has its share, and no partition moves.
func (c *clusterRun) awaitBalance() error {
	share := c.Topics * c.Partitions / len(c.lives)
	return await("a balanced cluster", movePatience, func() error {
		members, err := c.members()
		unsettled := func(m member) bool {
			return !m.Voter || m.Outbound > 0 || m.Owned < share || m.Owned > share+1
		}
		if err == nil && (len(members) != len(c.lives) || slices.ContainsFunc(members, unsettled)) {
			return fmt.Errorf("the members are %+v", members)
		}
		return err
	})
}

// moveFigures reads the lines that the targets of moves have logged.
func (c *clusterRun) moveFigures() error {
	var freezes []time.Duration
	var bytes, seconds float64
	for _, p := range c.logs {
		for line := range strings.Lines(p.Log()) {
			var move struct {
				Bytes        float64
				Took, Frozen string
			}
			if json.Unmarshal([]byte(line), &move) != nil || move.Frozen == "" {
				continue
			}
			took, _ := time.ParseDuration(move.Took)
			frozen, _ := time.ParseDuration(move.Frozen)
			freezes, bytes, seconds = append(freezes, frozen), bytes+move.Bytes, seconds+took.Seconds()
		}
	}
	if len(freezes) == 0 {
		return errors.New("torture: no node has logged a move")
	}
	slices.Sort(freezes)
	c.figure("moves", "%d, %.0f MB, %.0f MB/s each", len(freezes), bytes/1e6, bytes/1e6/seconds)
	c.figure("freezes", "%v at the median, %v at most",
		rounded(freezes[len(freezes)/2]), rounded(slices.Max(freezes)))
	return nil
}
