package wire

import (
	"time"

	"narad/internal/base"
	"narad/segment"
)

// Move operations.
var (
	OpManifest = newOp(40, "manifest") // Place → Manifest
	OpSeal     = newOp(41, "seal")     // Place → Manifest
	OpChunk    = newOp(42, "chunk")    // ChunkRequest → Chunk
	OpHolds    = newOp(43, "holds")    // Place → Holds
	OpSilence  = newOp(44, "silence")  // Place → Silence
	OpDigest   = newOp(100, "digest")  // ChunkRequest → Raw: the SHA-256 of all requested bytes
)

// MaxChunk bounds the bytes of a [Chunk].
const MaxChunk = 1 << 20

// maxManifestItems bounds the files of a manifest, and its acks above the frontier.
const maxManifestItems = 1 << 22

// Place names a partition in one epoch.
type Place struct {
	Topic       string
	Incarnation base.Incarnation
	Partition   int32
	Epoch       uint64
}

// Fields implements [Message].
func (m *Place) Fields(c *Codec) {
	String(c, &m.Topic)
	String(c, &m.Incarnation)
	Int(c, &m.Partition)
	Int(c, &m.Epoch)
}

// Manifest describes the partition at the source of a move.
type Manifest struct {
	Files     []segment.File
	End       int64
	Committed int64   // the consumers' frontier, or -1
	Ahead     []int64 // the acked offsets above it, in order
	Cursors   []byte  // of the children, as JSON
	PresentMs int64   // the commit time that corresponds to age 0
	Sealed    bool    // the partition no longer changes
	Ledger    []byte  // of a tracked partition: a journal that holds one checkpoint
	Endings   []byte  // the file of that name, if one is needed
}

// Fields implements [Message].
func (m *Manifest) Fields(c *Codec) {
	Int(c, &m.End)
	// The decoder checks that both lists ascend, because the target searches them.
	base := int64(-1)
	List(c, &m.Files, maxManifestItems, func(c *Codec, f *segment.File) {
		Int(c, &f.Base)
		Int(c, &f.Size)
		c.Check(base < f.Base && f.Base <= m.End && f.Size >= 0)
		base = f.Base
	})
	Int(c, &m.Committed)
	c.Check(m.Committed >= -1 && m.End >= 0)
	acked := m.Committed
	List(c, &m.Ahead, maxManifestItems, func(c *Codec, offset *int64) {
		Int(c, offset)
		c.Check(acked < *offset)
		acked = *offset
	})
	Bytes(c, &m.Cursors)
	Int(c, &m.PresentMs)
	Bool(c, &m.Sealed)
	if c.More(len(m.Ledger)+len(m.Endings) > 0) {
		Bytes(c, &m.Ledger)
	}
	if c.More(len(m.Endings) > 0) {
		Bytes(c, &m.Endings)
	}
}

// ChunkRequest asks for bytes from a file in a [Manifest]. The source may send fewer, but at least
// one.
type ChunkRequest struct {
	Place
	Base, At, Size int64
	Urgent         bool   // the throttle does not apply
	Run            string // if set, the name of a run of the ledger, which replaces Base
}

// Fields implements [Message].
func (m *ChunkRequest) Fields(c *Codec) {
	m.Place.Fields(c)
	Int(c, &m.Base)
	Int(c, &m.At)
	Int(c, &m.Size)
	Bool(c, &m.Urgent)
	if c.More(m.Run != "") {
		String(c, &m.Run)
	}
	c.Check(m.Base >= 0 && m.At >= 0 && m.Size > 0 && m.Size <= MaxChunk)
}

// Chunk is part of a file, with the CRC-32C of a separate read of the same bytes.
type Chunk struct {
	Data []byte
	Sum  uint32
}

// Fields implements [Message].
func (m *Chunk) Fields(c *Codec) {
	Bytes(c, &m.Data)
	Int(c, &m.Sum)
}

// Holds reports that the owner has opened the partition, and where its log ends.
type Holds struct{ End int64 }

// Fields implements [Message].
func (m *Holds) Fields(c *Codec) { Int(c, &m.End) }

// Silence is how long ago a node first saw a move's source marked dead.
type Silence struct{ For time.Duration }

// Fields implements [Message].
func (m *Silence) Fields(c *Codec) { Int(c, &m.For) }
