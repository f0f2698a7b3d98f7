package workload

import (
	"errors"
	"time"

	"narad/env"
	"narad/internal/metastore"
	"narad/sim"
)

// ReplicatedProfile runs churn on a multi-voter metastore. Sometimes there is no leader, or the
// leader is lost during a change. The change then commits immediately, later or never, and the
// node's replica lags.
const ReplicatedProfile Profile = "replicated"

func replicated(w *sim.World, p *plan) {
	churn(w, p)
	p.Churn = pick(w, time.Second, 200*time.Millisecond)
}

// metastore returns the store for the engine's topics, or nil if the engine uses its own.
func (n *node) metastore(e *env.Env) metastore.Store {
	if n.run.plan.Variant != string(ReplicatedProfile) {
		return nil
	}
	if n.quorum == nil {
		n.quorum = metastore.NewQuorum()
	}
	return n.quorum.Open(e, n.fate)
}

// fate picks the outcome of a metastore change.
func (n *node) fate() (f metastore.Fate) {
	w := n.run.w
	if n.run.draining {
		return f
	}
	f.Takes = w.Duration(0, 20*time.Millisecond)
	switch w.Choose(10) {
	case 0:
		f.NoLeader = true
	case 1, 2:
		f.Lost = true
		if f.Applied = w.Choose(3) > 0; f.Applied {
			f.After = pick(w, 0, w.Duration(0, 50*time.Millisecond))
			f.Lag = pick(w, 0, w.Duration(0, 200*time.Millisecond))
		}
		n.check.Goal("metastore: a leader was lost in a change")
	}
	return f
}

// refusedLeaderless reports whether err means that the change was rejected for lack of a leader.
func refusedLeaderless(err error) bool { return errors.Is(err, metastore.ErrNoLeader) }

// isUncertain reports whether err means that a change may have committed, or may still commit.
func isUncertain(err error) bool { return errors.Is(err, metastore.ErrUncertain) }
