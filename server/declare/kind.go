package declare

import (
	"slices"

	"narad/server/broker"
)

// A new topic is tracked unless the file asks for a plain one, or for something that only a plain
// topic has: max-acked-ahead, or a plain child. The default applies to no topic that exists (A6).

// asksForPlain reports whether d says "tracked: false".
func (d *declaration) asksForPlain() bool { return d.find(keyTracked).value == "false" }

// needsTracking reports whether only a tracked topic can match d.
func (d *declaration) needsTracking() bool {
	r := requestFor(d.settings)
	hasFewPartitions := r.Partitions != nil && *r.Partitions < broker.MinPlainPartitions
	return d.spec(r).IsTracked() || r.Expire != nil || hasFewPartitions && !d.prefersPlain()
}

// prefersPlain reports whether d's own settings select a plain topic, unless another needs more.
func (d *declaration) prefersPlain() bool {
	return d.asksForPlain() || d.find(keyMaxAckedAhead).line > 0
}

// createsTracked returns the kind of d's topic, if that has to be created.
func (d *declaration) createsTracked(c *broker.Call) bool {
	// A tracked parent would make such a child tracked too, for good.
	isPlain := func(child *declaration) bool {
		if t, found := lookUp(c, child.name); found {
			return !t.Tracked && !child.needsTracking()
		}
		return child.prefersPlain() && !child.needsTracking()
	}
	return d.needsTracking() || !d.prefersPlain() && !slices.ContainsFunc(d.children, isPlain)
}

// requirePlainTopics returns an error if a link has made a topic tracked against its declaration.
func (f *File) requirePlainTopics(c *broker.Call) error {
	for _, d := range f.topics {
		if t, _ := lookUp(c, d.name); d.asksForPlain() && t.Tracked {
			return d.errorAt(d.find(keyTracked).line,
				"a dead-letter topic, or the child of a tracked topic, cannot be plain")
		}
	}
	return nil
}
