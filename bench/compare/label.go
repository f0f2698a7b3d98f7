package compare

import (
	"bytes"
	"encoding/binary"
)

// label begins each payload of the workload restart. In the other workloads an adapter chooses a
// random queue. This one has to know when every queue has delivered, so the label chooses.
type label struct {
	// sender tells a load's messages from those that an earlier one left unacked.
	sender    uint64
	number    int
	queue     int // index in the run's queues
	partition int // anyPartition lets the server choose; only Narad has partitions
}

const anyPartition = -1

// labelMagic differs from the start of the payloads of package load.
var labelMagic = []byte("label:")

// put overwrites the start of payload.
func (l label) put(payload []byte) {
	b := append(payload[:0], labelMagic...)
	for _, field := range []uint64{l.sender, uint64(l.number), uint64(l.queue), uint64(l.partition)} {
		b = binary.BigEndian.AppendUint64(b, field)
	}
}

// labelOf returns a payload's label, if it has one.
func labelOf(payload []byte) (label, bool) {
	b, ok := bytes.CutPrefix(payload, labelMagic)
	if !ok {
		return label{}, false
	}
	field := func(i int) uint64 { return binary.BigEndian.Uint64(b[8*i:]) }
	return label{field(0), int(field(1)), int(field(2)), int(field(3))}, true
}
