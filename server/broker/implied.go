package broker

import (
	"time"

	"narad/engine"
	"narad/env"
)

// impliedRetry is the wait before RunLimitUpgrades tries again to change a topic.
const impliedRetry = 5 * time.Second

// RunLimitUpgrades turns on what their limits imply in the topics that an older release has limited
// by an edit (LIM-08). It watches the metastore, because older members can make more of them until
// the upgrade is over. They understand the change, and several nodes may make it at once. It
// returns when the broker stops.
func (b *Broker) RunLimitUpgrades() {
	changed := b.Env().NewWaiter()
	defer b.queue.Metastore().Watch(changed.Unpark)()
	defer b.Env().OnDone(b.stopping, changed.Unpark)()

	for !b.Stopping() {
		next := env.Forever
		if !b.upgradeLimitedTopics() {
			next = b.Env().Now().Add(impliedRetry)
		}
		changed.ParkUntil(next)
	}
}

// upgradeLimitedTopics reports whether every topic now has what its limits imply.
func (b *Broker) upgradeLimitedTopics() (done bool) {
	done = true
	for t := range b.state().AllTopics() {
		patch, lacks := engine.Private.MissingImplied(t)
		if !lacks || b.Stopping() {
			continue
		}
		after, err := b.queue.AlterTopic(t.Name, patch)
		if err != nil {
			b.opts.Logger.Debug("cannot yet turn on what the limits of a topic need",
				"topic", t.Name, "error", err)
			done = false
			continue
		}
		b.opts.Logger.Info("turned on what the limits of a topic need", "topic", t.Name,
			"tracked", after.Tracked, "durable_leases", after.DurableLeases)
	}
	return done
}
