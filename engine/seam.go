package engine

import (
	"errors"

	"narad/env"
)

// Cluster is the node around the engine.
type Cluster interface {
	Volume() string
	Sure() bool
}

// ErrElsewhere reports a partition of another node.
var ErrElsewhere = errors.New("the partition is at another node")

// Followed returns the version of the metastore that the engine has acted on.
func (e *Engine) Followed() uint64 { return e.meta.Version() }

// AwaitFollowed reports whether the engine has acted on a version.
func (e *Engine) AwaitFollowed(version uint64, _ env.Instant) bool { return e.Followed() >= version }
