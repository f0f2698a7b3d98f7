package cluster

import (
	"errors"

	"narad/internal/metastore"
)

// Replacements lets the operator decide about empty volumes that would replace a member's. Package
// metaraft implements it, and documents the methods.
type Replacements interface {
	EmptyVolumes() []string
	ConfirmLoss(node string) error
}

// Replace confirms that a member's volume is lost, so that the empty volume that waits under its
// name may join. It must not be called in single-node mode. The error may be
// metastore.ErrMemberNotFound or a [Refusal].
func (n *Node) Replace(id string, guards ...metastore.Guard) error {
	// The edit changes nothing, but checks the guards and the member against the latest metadata.
	err := n.editMember(id, func(_ *metastore.State, m *metastore.Member) error {
		return checkIsMember(*m)
	}, guards...)
	if err != nil {
		return err
	}
	err = metastore.ErrNoEmptyVolume
	if n.opts.Replacements != nil {
		err = n.opts.Replacements.ConfirmLoss(id)
	}
	if errors.Is(err, metastore.ErrNoEmptyVolume) {
		return refusal("no_empty_volume", "%s is not waiting with an empty data directory; "+
			"if its disk is lost, start it with one first", id)
	}
	return err
}
