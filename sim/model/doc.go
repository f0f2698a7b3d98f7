// Package model is the reference model of the queue. [Partition] uses plain maps to compute the
// states that an engine partition may be in. [Copy] and [Topic] are sequential specifications for
// porcupine, covering one stored copy of a message and one topic name. The package does not import
// the engine; package check feeds it the engine's events and the responses that clients received.
//
// A forbidden event is reported as a [Violation] naming the invariant (INV-nn in
// docs/requirements.md). Failing runs are grouped by that name.
//
// This package is not a stable API.
package model
