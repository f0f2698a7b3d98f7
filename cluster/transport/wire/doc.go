// Package wire defines the format that nodes exchange: frames, operations, statuses and messages.
// It does no I/O and reads no clocks.
//
// This package is not a stable API.
//
// A message lists its fields once, in [Message.Fields]. The same list both encodes and decodes it,
// so the two cannot diverge.
//
// Different releases interoperate by these rules:
//
//   - Operation numbers and message fields never change. The files in testdata pin their encoding.
//   - A request may gain optional trailing fields ([Codec.More]). A node that does not know
//     them, or an operation, replies [Refused]. So a sender first checks the peer's feature level.
//   - A reply has a new field only if the request asked for it.
//
// Decoding never panics. It allocates memory in proportion to its input.
package wire
