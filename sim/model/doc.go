// Package model is the reference model of the queue. [Partition] uses plain maps to compute the
// states that an engine partition may be in. [Topic] is a sequential specification of one topic
// name, for porcupine. The package does not import the engine; package check feeds it the engine's
// events.
//
// A forbidden event is reported as a [Violation] naming the invariant (INV-nn in
// docs/requirements.md). Failing runs are grouped by that name.
//
// This package is not a stable API.
package model
