// Package record encodes and decodes every record and frame that Narad writes to its logs. It does
// no I/O and keeps no state.
//
// Encoders append to a slice and return it. Decoders return values that share the memory of their
// input, and errors that wrap the ones in errors.go. They check a length against the existing bytes
// before they trust it, so hostile input cannot cause an allocation larger than itself.
//
//	frame := AppendWALFrame(nil, seq, payload)
//	payload, size, err := ParseWALFrame(frame, seq)
//
// # A message in the ingress log
//
// A produce request is answered when this frame is durable. Package wal writes the frame; the
// engine writes the payload inside.
//
//	frame (big-endian)                             payload: one produce (big-endian)
//	 0  u32  magic "NWAL"                          u8      format, 2 (or 1: without incarnation)
//	 4  u32  payload length, 1 … 16 MiB            string  topic
//	 8  u64  sequence, dense                       string  incarnation
//	16  u32  CRC-32 (IEEE) of the payload          string  key, empty = none
//	20       payload                               u32     partition
//	                                               u64     created, unix ms
//	(string: u32 length, bytes)                    string  payload
//
// A prepared segment has zeros behind its frames and ends with a trailer of 16 bytes: "NWPREP01"
// and the u64 number of bytes before it. The other segments consist of frames only.
//
// # A message in a partition log
//
// Package segment stores frames of one or more records; each record is an envelope.
//
//	frame (big-endian)                             body: codec( (u32 length, envelope) × count )
//	 0  u16  magic 0xCAFE
//	 2  u8   flags, bits 0-2 codec                 envelope
//	 3  i32  record count                           u8       0x02, or 0x03 with fields
//	 7  i64  base offset                            uvarint  key length
//	15  i32  uncompressed size of the body                   key
//	19  i32  stored size of the body                i64 BE   committed at, unix ms
//	23  u32  CRC-32C of bytes 2 … 22 and the body   0x03: uvarint length of the fields, fields
//	27       body as stored                                  payload
//
// The checksum leaves the magic out. So a reader that has lost its place can search for the magic,
// and then prove by the checksum that it has found a frame. Layout byte 0x01 of the envelope is
// retired and decodes as an error.
//
// Fields are type, length, value; a reader skips unknown types. The first record of a frame has a
// field with the origins of all records of the frame: their ingress logs and their places there.
//
// # Files
//
//   - errors.go: the named errors
//   - wal.go: frame of the ingress log; trailer.go: trailer of a prepared segment
//   - produce.go: produce record inside it; parked.go: record of a parked log
//   - walnames.go: file with the names of an ingress log
//   - frame.go: frame of a partition log; level.go: compression levels
//   - envelope.go: record inside it; fields.go: its optional fields; origin.go: origins of the
//     records of a frame
package record
