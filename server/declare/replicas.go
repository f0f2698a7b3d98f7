package declare

import (
	"slices"

	"narad/server/broker"
)

// Unless the file gives its replicas, a new topic is as safe as those whose messages it gets: its
// parent (A7), and the topics of the file whose dead letters it takes.

func (d *declaration) namesReplicas() bool { return d.find(keyReplicas).line > 0 }

// inheritsReplicas reports whether d's topic, if that has to be created, gets three copies from a
// link.
func (d *declaration) inheritsReplicas(c *broker.Call) bool {
	return !d.namesReplicas() && d.getsReplicated(c, map[*declaration]bool{})
}

// getsReplicated reports whether d's topic gets messages from one that is or will be replicated.
func (d *declaration) getsReplicated(c *broker.Call, seen map[*declaration]bool) bool {
	if seen[d] { // the metastore rejects such a cycle
		return false
	}
	seen[d] = true
	isReplicated := func(from *declaration) bool {
		if t, found := lookUp(c, from.name); found {
			return t.Replicated()
		}
		return from.spec(requestFor(from.settings)).Replicas > 1 ||
			!from.namesReplicas() && from.getsReplicated(c, seen)
	}
	if d.parent != nil {
		return isReplicated(d.parent)
	}
	parent, _ := lookUp(c, requestFor(d.settings).parent)
	return parent.Replicated() || slices.ContainsFunc(d.sources, isReplicated)
}
