package torture

import (
	"cmp"
	"time"

	"narad/internal/testcluster"
)

// Config sets the load and the faults. A zero field means its default; the defaults are those of
// the acceptance run.
type Config struct {
	Binary string // the narad command
	Dir    string // working directory of the server, which contains its data
	Seed   uint64 // of the clients and the killer; processes, networks and disks are not controlled

	Kills      int           // default 200
	Topics     int           // default 3
	Partitions int           // of a topic; default 6
	Producers  int           // default 64
	Consumers  int           // default 64
	Visibility time.Duration // default 1.5 s
	Rate       int           // messages per second that the producers try to send; default 800
	// producers pause when more accepted messages than this are not acked; default 2000
	Backlog int
	Pauses  bool // pause the server process now and then (SIGSTOP)
	// end every third life by SIGTERM, under load; such a stop must not undo an ack
	Stops      bool
	FaultyDisk bool // make the disk fail now and then; needs FUSE (package faultdisk)

	// Prompt makes consumers ack each message at once. Otherwise they nack, forget or keep some.
	Prompt bool

	// Nodes is 3 or more for a cluster. Pauses and FaultyDisk are for a lone node. The next three
	// fields are for a cluster.
	Nodes   int
	Plan    Plan                 // default Storm
	Network testcluster.Cuttable // nil: no link is cut
	Ballast int64                // bytes of acked messages that the partitions get before the load

	// Window is the largest age of an ack that a kill may undo. The default is a tick of 100 ms
	// plus 2 s for a busy machine. The time for which the process was paused is added.
	Window time.Duration

	// Progress is called after each kill and at the start of each phase. It may be nil.
	Progress func(Progress)
}

// Progress is the state of a run.
type Progress struct {
	Phase                     string
	Kills, Of                 int
	Accepted, Acked, Starting int // Starting: kills before the server served
	Took                      time.Duration
}

func (c Config) withDefaults() Config {
	if c.Plan = cmp.Or(c.Plan, Storm); c.Plan == Calm {
		c.Prompt, c.Visibility = true, max(c.Visibility, testcluster.Patience) // no lease lapses
	}
	c.Kills, c.Topics, c.Partitions = cmp.Or(c.Kills, 200), cmp.Or(c.Topics, 3), cmp.Or(c.Partitions, 6)
	c.Producers, c.Consumers, c.Visibility = cmp.Or(c.Producers, 64), cmp.Or(c.Consumers, 64), cmp.Or(c.Visibility, 1500*time.Millisecond)
	c.Rate, c.Backlog, c.Window = cmp.Or(c.Rate, 800), cmp.Or(c.Backlog, 2000), cmp.Or(c.Window, 2100*time.Millisecond)
	return c
}
