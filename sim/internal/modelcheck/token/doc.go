// Package token models the delivery token protocol that packages waitqueue and cluster/consume
// implement, at a scale small enough to explore every interleaving. Each [Rule] can be disabled,
// and the tests print the shortest failing trace without it:
//
//	go test ./sim/internal/modelcheck/token -v -run Rules
//	NARAD_TEST_SIZE=soak go test ./sim/internal/modelcheck/token    # larger models
//
// A test requires that each rule also has a scenario on the real code.
//
// B1 and B2 own partitions; A1 and A2 do not. Consumers A1a and A1b are parked at A1. Instantaneous
// steps happen in any order, and messages may be reordered. Time advances in ticks of 250 ms, and
// only when no other step is enabled.
//
// The model checks that:
//
//   - Without faults no record waits for a timer while a consumer is parked, and every run ends.
//   - An owner notifies no more nodes than it has records. Each hold ends.
//   - A client gets only records leased to it. In a steady stream every client gets a turn.
//   - After a fault a record waits at most 2 s, and not at all if both ends see the fault.
//
// The model omits ownership changes, batches, pinned consumes, read errors, polling, and the
// backoff after a failed call. Its holds are not numbered.
package token
