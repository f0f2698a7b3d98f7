package engine

import (
	"narad/engine/event"
	"narad/internal/base"
	"narad/internal/dispatch"
	"narad/internal/metastore"
	"narad/internal/record"
)

// Key identifies a partition by its Topic name and Partition index.
type Key = base.Key

// Incarnation identifies a topic from its creation or a purge until the next purge or its deletion.
// It is a string of 16 hexadecimal digits.
type Incarnation = base.Incarnation

// Address identifies a partition of one incarnation by its Topic, Incarnation and Partition.
type Address = dispatch.Address

// Event is the argument of [Options.Listener]. See package [event] for its dynamic types.
type Event = event.Event

// Codec is a compression algorithm for partition logs; see [Options.Codec].
type Codec = record.Codec

// The supported codecs.
const (
	CodecNone Codec = record.CodecNone
	CodecZstd Codec = record.CodecZstd
)

// CompressionLevel trades compression speed for size. It is not part of the on-disk format.
type CompressionLevel = record.Level

// The compression levels, from fastest to smallest. The zero value is LevelFastest; LevelDefault is
// zstd's own default.
const (
	LevelFastest CompressionLevel = record.LevelFastest
	LevelDefault CompressionLevel = record.LevelDefault
	LevelBetter  CompressionLevel = record.LevelBetter
	LevelBest    CompressionLevel = record.LevelBest
)

// Metastore stores topics, schemas and users; see [Engine.Metastore] and [Options.Metastore].
type Metastore = metastore.Store

// MetastoreState is an immutable snapshot of a [Metastore]. For example, its method
// Topic(name string) (Topic, bool) looks up a topic.
type MetastoreState = metastore.State

// Guard is a precondition for a topic change, of the form func(*MetastoreState) error. It sees
// exactly the state that the change would be applied to, and vetoes the change by returning an
// error, which the change's error then wraps. It may run more than once and must not block.
type Guard = metastore.Guard

// Internals exposes the operations that Narad's own cluster, server and monitoring packages need
// from an engine. Applications should not use it: its methods are not covered by the compatibility
// promise, and some of them can stop a partition from serving.
type Internals struct{ *Engine }

// Internals returns the unsupported part of the engine's API.
func (e *Engine) Internals() Internals { return Internals{e} }
