// Package record encodes and decodes the records and frames in Narad's logs. It does no I/O.
//
// Encoders append to a slice and return it. Decoders return values that alias their input, and
// errors that wrap those in errors.go. Lengths are validated against the available bytes before
// use, so malicious input cannot force an allocation out of proportion to its size.
//
//	frame := AppendWALFrame(nil, seq, payload)
//	payload, size, err := ParseWALFrame(frame, seq)
//
// # WAL frames
//
// A produce request is acknowledged once this frame is durable. Package wal writes the frame, and
// the engine supplies its payload.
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
// In a prepared segment the frames are followed by zeros and a 16-byte trailer: "NWPREP01" and the
// trailer's own offset as a u64. Other segments contain only frames.
//
// # Partition log frames
//
// Package segment stores frames of one or more records, each wrapped in an envelope.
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
// The checksum excludes the magic. A reader that has lost its position can search for the magic and
// then confirm the frame by its checksum. Envelope layout 0x01 is retired and fails to decode.
//
// Fields are encoded as type, length and value, and readers skip unknown types. The first record of
// a frame has a field that gives the origin of every record in the frame: its WAL and sequence
// number. Compaction adds two more; see tombstone.go.
package record
