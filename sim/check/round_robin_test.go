package check

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/engine/event"
	"narad/env"
	"narad/internal/metastore"
	"narad/sim"
)

// load prolongs a partition's turn, but only up to 128 messages and 200 ms.
func TestLongTurns(t *testing.T) {
	for name, c := range map[string]struct {
		partitions, messages int
		gap                  time.Duration
		legal                bool
	}{
		"128 messages in 128 ms":           {3, 128, time.Millisecond, true},
		"60 messages in 600 ms":            {3, 60, 10 * time.Millisecond, false},
		"256 messages":                     {3, 256, time.Millisecond, false},
		"two turns among two partitions":   {2, 256, time.Millisecond, true},
		"three turns among two partitions": {2, 384, time.Millisecond, false},
		"1.2 s for one of two partitions":  {2, 120, 10 * time.Millisecond, false},
	} {
		err := inProcess(func(e *env.Env, n *Node) {
			n.roundRobin.commits.loadedUntil = env.Forever
			keyless := Address{Partition: engine.AnyPartition, MinPartitions: c.partitions}
			for range c.messages {
				id, _ := n.Messages.New("n1", "t", 0)
				n.Messages.Addressed(id, keyless)
				n.Messages.Attempted(id)
				n.roundRobin.checkRoundRobin([]event.Accepted{{Key: key}}, []int{id})
				e.Sleep(c.gap)
			}
		})
		require.Equal(t, c.legal, err == nil, "%s: %v", name, err)
	}
}

// inProcess runs feed in a process of a node that has the topic t, and returns the violation.
func inProcess(feed func(*env.Env, *Node)) error {
	w := sim.New(sim.Options{Seed: 1})
	m := w.Machine("n1", sim.MachineConfig{})
	messages := &Messages{Now: func() int64 { return int64(w.Now()) }}
	n := New(Config{World: w, Machine: m, Messages: messages})
	n.Topic(metastore.Topic{Name: "t", Partitions: 1})
	m.Boot(func(e *env.Env) { feed(e, n) })
	return w.Run(time.Hour)
}
