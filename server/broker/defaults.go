package broker

import (
	"cmp"
	"time"

	"narad/engine"
	"narad/internal/metastore"
)

// TopicDefaults holds the settings of a new topic for which the client gives none. Zero fields take
// their own defaults.
type TopicDefaults struct {
	Partitions                 int           // default 3
	MaxPartitions              int           // the most that a client may ask for; default [engine.MaxPartitions]
	RetentionMs                int64         // default 7 days; negative means forever
	Visibility                 time.Duration // default 30 s
	MaxInFlight, MaxAckedAhead int           // per partition; default 1024
	MaxSizeBytes               int64         // default 0, which is no limit
}

func (d TopicDefaults) withDefaults() TopicDefaults {
	d.Partitions = cmp.Or(d.Partitions, 3)
	d.MaxPartitions = cmp.Or(d.MaxPartitions, engine.MaxPartitions)
	d.RetentionMs = cmp.Or(d.RetentionMs, 7*24*time.Hour.Milliseconds())
	d.Visibility = cmp.Or(d.Visibility, 30*time.Second)
	d.MaxInFlight = cmp.Or(d.MaxInFlight, 1024)
	d.MaxAckedAhead = cmp.Or(d.MaxAckedAhead, 1024)
	return d
}

// Spec returns the spec of a topic that has all the defaults.
func (d TopicDefaults) Spec(name string) engine.TopicSpec {
	spec := engine.TopicSpec{
		Name:          name,
		Partitions:    d.Partitions,
		Visibility:    d.Visibility,
		MaxInFlight:   d.MaxInFlight,
		MaxAckedAhead: d.MaxAckedAhead,
		MaxSizeBytes:  d.MaxSizeBytes,
	}
	spec.RetentionMs = max(d.RetentionMs, 0) // here, 0 means forever
	return spec
}

// MinPlainPartitions is the fewest partitions that a client may ask for in a new plain topic. The
// engine allows fewer.
const MinPlainPartitions = 3

// PatchForm lets a front turn the settings of a request into a patch.
var PatchForm = metastore.FormOf[engine.TopicPatch]()

// TopicDefaults returns [Options.Topics], with its zero fields set.
func (b *Broker) TopicDefaults() TopicDefaults { return b.opts.Topics }
