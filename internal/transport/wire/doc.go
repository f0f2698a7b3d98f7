// Package wire holds the bytes that nodes exchange: frames, operations, statuses and messages. It
// knows no sockets and no clocks.
//
// A message lists its fields once, in [Message.Fields]. The list both encodes and decodes it, so
// the two directions cannot differ.
//
// Releases work beside each other by these rules:
//
//   - The number of an operation and the fields of a message never change. The files in testdata
//     hold their bytes.
//   - A request may gain optional fields at its end ([Codec.More]). An older node refuses them, and
//     unknown operations, with [Refused]. The sender then uses the older form.
//   - A reply has a new field only if the request asked for it.
//
// Decoding never panics. It allocates memory in proportion to its input.
package wire
