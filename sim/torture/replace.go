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
	"narad/internal/testcluster"
)

const (
	ballastMessage = 256 << 10
	movePatience   = 5 * testcluster.Patience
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

// produceRates returns the produces a second while a move ran, and while none did, and how long
// moves ran. It counts in steps of a tenth of a second.
func (c *clusterRun) produceRates(moves [][2]time.Duration) (beside, without, seconds float64) {
	const step = 100 * time.Millisecond
	c.mu.Lock()
	defer c.mu.Unlock()
	var sent, took [2]float64 // without a move, and with one
	for rest, at := c.history.sentAt, c.history.sentAt[0]; len(rest) > 0; at += step {
		i := 0
		if slices.ContainsFunc(moves, func(m [2]time.Duration) bool { return m[0] <= at && at < m[1] }) {
			i = 1
		}
		n, _ := slices.BinarySearch(rest, at+step)
		sent[i], took[i], rest = sent[i]+float64(n), took[i]+step.Seconds(), rest[n:]
	}
	return sent[1] / took[1], sent[0] / took[0], took[1]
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

func (c *clusterRun) decommission(n *testcluster.Node) error {
	c.lives[n].ending.Store(true) // it refuses produces in the end
	path := "/v1/cluster/members/" + n.ID + "/decommission"
	err := await("the begin of a decommission", testcluster.Patience, func() error {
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
			freezes, bytes = append(freezes, frozen), bytes+move.Bytes
		}
	}
	if len(freezes) == 0 {
		return errors.New("torture: no node has logged a move")
	}
	slices.Sort(freezes)
	beside, without, seconds := c.produceRates(spans)
	c.figure("produces", "%.0f a second beside moves, %.0f without: %.2f", beside, without, beside/without)
	c.figure("moves", "%d, %.0f MB, %.0f MB/s in all", len(freezes), bytes/1e6, bytes/1e6/seconds)
	c.figure("freezes", "%v at the median, %v at most",
		rounded(freezes[len(freezes)/2]), rounded(slices.Max(freezes)))
	return nil
}
