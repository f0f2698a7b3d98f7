// Package token is the protocol of delivery tokens, small enough to try in every order of
// events. Packages waitqueue and cluster/consume implement it. Each [Rule] can be switched off, and
// the tests print the shortest story that goes wrong without it:
//
//	go test ./sim/internal/modelcheck/token -v -run Rules
//	NARAD_TEST_SIZE=soak go test ./sim/internal/modelcheck/token    # larger worlds
//
// A test requires that each rule has a story on the real code, too.
//
// B1 and B2 own partitions, A1 and A2 do not. The consumers A1a and A1b are parked at A1. Steps
// that take no time happen in any order, and messages may overtake each other. Time passes in ticks
// of 250 ms, and only when no other step is left.
//
// The model requires:
//
//   - Without faults no record waits for a timer while a consumer is parked, and every run ends.
//   - An owner notifies no more nodes than it has records. Each hold ends.
//   - A client gets only a record that is leased to it. In a calm stream each client gets a turn.
//   - After a fault a record waits for 2 s at most, and not at all if both ends see the fault.
//
// The model leaves out changes of owners, batches, pinned consumes, errors of reads, polling, and
// the pause after a failed call. Its holds have no numbers.
//
// Files: model.go (state and rules), steps.go (the protocol), next.go (possible steps and
// violations), time.go (timers and faults), state.go (helpers).
package token
