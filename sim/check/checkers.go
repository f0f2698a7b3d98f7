package check

import "narad/internal/base"

// checkers are the checks of one node. Each has a file, a type and its own state, and shares only
// what [Node] knows of the machine and its partitions. Node.see passes them the events.
type checkers struct {
	cadence    *cadenceChecker
	window     *windowChecker
	acks       *ackChecker
	slots      *slotChecker
	recovery   *recoveryChecker
	durable    *durableChecker
	names      *nameChecker
	expected   *expectedChecker
	leftovers  *leftoverChecker
	ledger     *ledgerChecker
	waiters    *waiterChecker
	tokens     *tokenChecker
	supply     *supplyChecker
	quiet      *quietChecker
	reroutes   *rerouteChecker
	outages    *outageChecker
	spill      *spillChecker
	copies     *copyChecker
	roundRobin *roundRobinChecker
	promises   *promiseChecker
	retention  *retentionChecker
	settings   *settingsChecker
	tracked    *trackedChecker
	leases     *leaseChecker
	duplicates *duplicateChecker
	schedule   *scheduleChecker
}

func newCheckers(n *Node) checkers {
	return checkers{
		cadence:    &cadenceChecker{Node: n},
		window:     &windowChecker{Node: n},
		acks:       &ackChecker{Node: n},
		slots:      &slotChecker{Node: n, torn: map[base.Key]bool{}},
		recovery:   &recoveryChecker{Node: n, seen: map[exposure]int{}},
		durable:    &durableChecker{Node: n, newBounds: map[string]bool{}},
		names:      &nameChecker{Node: n, removals: map[string]removal{}},
		expected:   &expectedChecker{Node: n},
		leftovers:  &leftoverChecker{Node: n},
		ledger:     &ledgerChecker{Node: n},
		waiters:    &waiterChecker{Node: n, taken: map[int64][]taken{}},
		tokens:     &tokenChecker{Node: n},
		supply:     &supplyChecker{Node: n},
		quiet:      &quietChecker{Node: n, inert: map[int64]inert{}},
		reroutes:   &rerouteChecker{Node: n},
		outages:    &outageChecker{Node: n},
		spill:      &spillChecker{Node: n, state: newSpillShadow()},
		copies:     &copyChecker{Node: n},
		roundRobin: &roundRobinChecker{Node: n, streaks: map[topicKey]*streak{}},
		promises:   &promiseChecker{Node: n},
		retention:  &retentionChecker{Node: n},
		settings:   &settingsChecker{Node: n},
		tracked:    &trackedChecker{Node: n},
		leases:     &leaseChecker{Node: n},
		duplicates: &duplicateChecker{Node: n},
		schedule:   &scheduleChecker{Node: n},
	}
}
