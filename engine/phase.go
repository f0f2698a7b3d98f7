package engine

import (
	"errors"

	"narad/env"
)

var (
	// ErrElsewhere reports a partition that exists, but not on this node or not in the epoch that
	// the request names. Nothing was done. Look its owner up again.
	ErrElsewhere = errors.New("the partition is on another node")
	// ErrFrozen reports a partition that is about to leave this node, or to arrive. Nothing was
	// done. Try again soon. (503)
	ErrFrozen = errors.New("the partition is moving")
)

func (p *partition) here() bool                     { return true }
func (p *partition) serves(now env.Instant) bool    { return true }
func (p *partition) beginCommit(epoch uint64) error { return nil }
func (p *partition) endCommit()                     {}
