package broker

import (
	"time"

	"narad/internal/metastore"
	"narad/server/internal/admit"
)

// Quotas limit what is stored in the metastore, so they are checked by guards instead of being
// tracked in pools. Admins are exempt.

// footprint is what a set of topics needs of the nodes.
type footprint struct {
	partitions int64 // each keeps a file open while it is in use
	cursors    int64 // one per child and parent partition
}

// requireQuota refuses a change that would give the user's topics more than their share, and paces
// any other. growth returns what the change would add to a state.
func (c *Call) requireQuota(growth func(*metastore.State) footprint) error {
	err := c.requireState(func(s *metastore.State) error {
		if c.isAdminIn(s) {
			return nil
		}
		return refusalError(c.b.checkQuota(s, c.User(), growth(s)))
	})
	if err != nil {
		c.paceFailure(refusalCost)
		return err
	}
	added := growth(c.b.state())
	c.paceChange(time.Duration(max(added.partitions, added.cursors, 0)) * partitionCost)
	return nil
}

// checkQuota returns a refusal unless a user's topics may grow by added.
func (b *Broker) checkQuota(s *metastore.State, user string, added footprint) error {
	nodes := int64(max(len(s.Members()), 1))
	quota := func(name string, perNode int64) *admit.Limit {
		n := nodes * perNode
		return &admit.Limit{Name: name, Capacity: n, Headroom: n / 4, Refused: b.limits.refused}
	}
	partitions := quota(limitPartitions, int64(b.opts.OpenFiles()/4))
	cursors := quota(limitChildren, b.limits.Cursors)

	all, owned := s.Usage(user)
	if err := partitions.Check(all.Partitions, owned.Partitions, added.partitions); err != nil {
		return err
	}
	return cursors.Check(all.Cursors, owned.Cursors, added.cursors)
}

// requireSchemaQuota makes the change conditional on the user's share of the schema quota. growth
// returns the bytes that the change adds. The quota is checked only in a proposal, so a request
// that turns out to add no version is not refused.
func (c *Call) requireSchemaQuota(growth func(*metastore.State) int64) {
	c.change.guards = append(c.change.guards, func(s *metastore.State) error {
		added := growth(s)
		if added <= 0 || c.isAdminIn(s) {
			return nil
		}
		all, owned := s.Usage(c.User())
		return refusalError(c.b.limits.SchemaBytes.Check(all.SchemaBytes, owned.SchemaBytes, added))
	})
}
