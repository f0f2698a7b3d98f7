package wire

import (
	"narad/internal/base"
	"narad/internal/record"
	"narad/segment"
)

// Fan-out operations.
var (
	OpCopy        = newOp(60, "fanout_copy")    // Copy → Copied
	OpCountCopies = newOp(61, "fanout_count")   // CountCopies → Copied
	OpBarrier     = newOp(62, "fanout_settle")  // AboutParent → an empty ParentPartitions
	OpFlush       = newOp(63, "fanout_flush")   // AboutParent → an empty ParentPartitions
	OpCursors     = newOp(64, "fanout_cursors") // AboutParent → ParentPartitions
	OpHurry       = newOp(65, "fanout_hurry")   // AboutParent → an empty ParentPartitions
)

// List length limits.
const (
	MaxCopyRecords = 1 << 16
	maxFanoutItems = 1 << 10 // partitions of a parent, or its children
)

// ChildPartition identifies a child partition and the link that feeds it.
type ChildPartition struct {
	Child     string
	Epoch     string
	Partition int32
}

func (m *ChildPartition) fields(c *Codec) {
	String(c, &m.Child)
	String(c, &m.Epoch)
	Int(c, &m.Partition)
}

// Copy carries records from one parent partition, in order. The child partition's owner stores
// those whose origin it lacks.
type Copy struct {
	To      ChildPartition
	Records []segment.Record
	ChildID base.Incarnation // optional; any other incarnation refuses the records
}

// Fields implements [Message].
func (m *Copy) Fields(c *Codec) {
	m.To.fields(c)
	List(c, &m.Records, MaxCopyRecords, func(c *Codec, r *segment.Record) {
		copyOrigin(c, &r.Origin)
		Bytes(c, &r.Key)
		Bytes(c, &r.Payload)
	})
	c.Check(len(m.Records) > 0)
	recordFields(c, m.Records, m.ChildID != "")
	if c.More(m.ChildID != "") {
		String(c, &m.ChildID)
		c.Check(m.ChildID != "")
	}
}

func copyOrigin(c *Codec, o *record.Origin) {
	Int(c, &o.Log)
	Int(c, &o.Seq)
}

// CountCopies asks how many records from a range of the parent a child partition has.
type CountCopies struct {
	In    ChildPartition
	From  record.Origin
	Below base.Offset
}

// Fields implements [Message].
func (m *CountCopies) Fields(c *Codec) {
	m.In.fields(c)
	copyOrigin(c, &m.From)
	Int(c, &m.Below)
}

// Copied is the number of a request's records that the partition already had.
type Copied struct{ Count int64 }

// Fields implements [Message].
func (m *Copied) Fields(c *Codec) { Int(c, &m.Count) }

// AboutParent is a query about a parent. The node first waits for the given metastore version.
type AboutParent struct {
	Parent  string
	ID      base.Incarnation
	Version uint64
}

// Fields implements [Message].
func (m *AboutParent) Fields(c *Codec) {
	String(c, &m.Parent)
	String(c, &m.ID)
	Int(c, &m.Version)
}

// ParentPartitions lists the parent partitions that a node owns and can read.
type ParentPartitions struct {
	Partitions []ParentPartition
}

// ParentPartition describes a partition of a parent.
type ParentPartition struct {
	Partition int32
	Node      string
	Lineage   uint64
	Oldest    base.Offset
	End       base.Offset // the high watermark
	Frontier  base.Offset // of the parent's own consumers; -1 if none or unknown
	Cursors   []ChildCursor
}

// ChildCursor describes the progress of one link in one partition.
type ChildCursor struct {
	Epoch   string
	Next    base.Offset
	Dropped int64
	AgeMs   int64  // of the record at Next; 0 if there is none
	Failing bool   // the last attempt failed
	Detail  []byte // from the sink of a remote child
}

// Fields implements [Message].
func (m *ParentPartitions) Fields(c *Codec) {
	List(c, &m.Partitions, maxFanoutItems, func(c *Codec, p *ParentPartition) {
		Int(c, &p.Partition)
		String(c, &p.Node)
		Int(c, &p.Lineage)
		Int(c, &p.Oldest)
		Int(c, &p.End)
		Int(c, &p.Frontier)
		List(c, &p.Cursors, maxFanoutItems, childCursor)
	})
}

func childCursor(c *Codec, m *ChildCursor) {
	String(c, &m.Epoch)
	Int(c, &m.Next)
	Int(c, &m.Dropped)
	Int(c, &m.AgeMs)
	Bool(c, &m.Failing)
	Bytes(c, &m.Detail)
}
