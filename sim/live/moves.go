package live

import (
	"context"
	"time"

	"narad/sim/history"
	"narad/sim/traffic"
)

// Narad moves partitions by itself. In particular, a node that is back after a fault gets its
// leaderships back after a probation of between five seconds and five minutes, during which the
// cluster is healthy. A move ends the leases of a plain topic, so the history must have it. Letting
// each fault last for five more minutes would excuse nearly everything, so the recording watches
// the owners instead.
//
// A client cannot tell a move from a failover. Every change counts as the milder of the two, so a
// failover that no declared fault explains still fails the check if it undoes anything.

const (
	ownerPollInterval = time.Second
	// handoverTime is how long before a node learns of a new owner the old one may have stopped.
	handoverTime = 3 * time.Second
)

// ownerWatch records a [history.Move] whenever a partition of a topic has a new owner.
type ownerWatch struct {
	*recording
	topic string
	seen  map[int]sighting // by partition
}

// sighting says that a partition had an owner at some time after since.
type sighting struct {
	owner string
	since time.Duration
}

// watchOwners takes the first look at the owners.
func (r *recording) watchOwners(topic string) *ownerWatch {
	w := &ownerWatch{recording: r, topic: topic, seen: map[int]sighting{}}
	w.look()
	return w
}

// follow keeps looking until ctx ends.
func (w *ownerWatch) follow(ctx context.Context) {
	for w.nodes > 1 && traffic.Sleep(ctx, ownerPollInterval) {
		w.look()
	}
}

func (w *ownerWatch) look() {
	start := w.now()
	t, err := w.admin.Topic(context.Background(), w.topic)
	if err != nil {
		return // the next look covers this time too
	}
	for _, p := range t.PartitionStats {
		last, known := w.seen[p.Index]
		w.seen[p.Index] = sighting{p.Owner, start}
		if known && last.owner != p.Owner {
			w.traffic.Declare(history.Fault{
				Kind: history.Move, Start: max(last.since-handoverTime, 0), End: w.now(),
				Partitions: []history.Partition{{Topic: w.topic, Index: p.Index}},
			})
		}
	}
}
