package torture

import (
	"cmp"
	"time"

	"narad/internal/testutil/testcluster"
)

// Config sets the load and the faults. Zero fields take their defaults, which match the acceptance
// run.
type Config struct {
	Binary string // path of the narad binary
	Dir    string // the server's working directory, which holds its data
	Seed   uint64 // seeds the faults; the clients and the timing are not reproducible

	Kills      int           // default 200
	Topics     int           // default 3
	Partitions int           // per topic; default 6
	Producers  int           // default 64
	Consumers  int           // default 64
	Visibility time.Duration // default 1.5 s
	Rate       int           // target produce rate, in messages per second; default 800
	Pauses     bool          // occasionally pause the server with SIGSTOP
	// Stops ends a third of the processes with SIGTERM under load, which must not lose any ack.
	Stops      bool
	FaultyDisk bool // inject disk faults; needs FUSE (package faultdisk)

	// Tracked is how many of the topics are tracked, with retries and a dead-letter topic.
	Tracked int

	// Prompt makes consumers ack every message but the poison immediately. Otherwise they nack,
	// forget or hold some.
	Prompt bool

	// Bursts adds many simultaneous produces and acks on one client, which merges them.
	Bursts bool

	// Nodes is 3 or more for a cluster. Pauses and FaultyDisk only apply to a single node, and the
	// next four fields only to a cluster.
	Nodes   int
	Plan    Plan                 // default Storm
	Network testcluster.Cuttable // nil disables network partitions
	Ballast int64                // bytes of acked messages to preload into the partitions
	// Replicated gives all topics three copies. See [Plan.Replicable]; the plan [Wipe] implies it.
	Replicated bool

	// Window is the maximum age of an ack that a kill may lose, not counting time spent paused. The
	// default is one 100 ms tick plus 2 s for a busy machine.
	Window time.Duration

	// Progress is called after each kill and at the start of each phase. It may be nil.
	Progress func(Progress)
}

// Progress is the state of a run.
type Progress struct {
	Phase                     string
	Kills, Of                 int
	Accepted, Acked, Starting int // Starting counts kills during startup
	Took                      time.Duration
}

func (c Config) withDefaults() Config {
	c.Plan, c.Nodes = cmp.Or(c.Plan, Storm), max(c.Nodes, 1)
	if c.Plan == Calm {
		c.Prompt, c.Visibility = true, max(c.Visibility, testcluster.Timeout) // so that no lease expires
	}
	c.Replicated = c.Replicated || c.Plan == Wipe
	c.Kills = cmp.Or(c.Kills, 200)
	c.Topics = cmp.Or(c.Topics, 3)
	c.Partitions = cmp.Or(c.Partitions, 6)
	c.Producers = cmp.Or(c.Producers, 64)
	c.Consumers = cmp.Or(c.Consumers, 64)
	c.Visibility = cmp.Or(c.Visibility, 1500*time.Millisecond)
	c.Rate = cmp.Or(c.Rate, 800)
	c.Window = cmp.Or(c.Window, 2100*time.Millisecond)
	return c
}
