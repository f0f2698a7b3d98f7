package engine

import "narad/engine/private"

// Hold applies h to this node's partitions and replicas. It does not block.
func (e *core) Hold(h private.Hold) { e.reclaimer.Hold(h) }

// Compresses reports whether new records are stored with a codec.
func (e *core) Compresses() bool { return e.opts.Codec != CodecNone }
