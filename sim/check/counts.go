package check

import "iter"

// This file counts how often the main checks ran, so that a report can show what a simulation
// without violations has actually examined.

// kind is a check, or several that always run together.
type kind int

const (
	provenanceCheck kind = iota
	acceptCheck
	durableCheck
	commitCheck
	leaseCheck
	ackCheck
	refusalCheck
	recoveryCheck
	slotCheck
	quiescenceCheck
	handoffCheck
	waiterCheck
	retentionCheck
	tokenCheck
	childCheck
	deadMarkCheck
	delayCheck
	deadLetterCheck
	duplicateCheck
	majorityCheck
	voteCheck
	pauseCheck
	freedCheck
	namedCheck
	kinds
)

// Count says how often a check ran.
type Count struct {
	Rules string `json:"rules"` // IDs from docs/requirements.md
	What  string `json:"what"`  // what was examined, in the plural, and what held for each
	Runs  int    `json:"runs"`
}

var checks = [kinds]Count{
	provenanceCheck: {Rules: "INV-01", What: "received messages: exactly as produced"},
	acceptCheck:     {Rules: "INV-03", What: "202s: sent after the fsync"},
	durableCheck: {
		Rules: "INV-03, 04, 10",
		What:  "files reported durable: a power loss cannot undo them",
	},
	commitCheck: {Rules: "INV-04", What: "commits: no gap in the offsets"},
	leaseCheck: {
		Rules: "INV-05, 15, 16",
		What:  "leases: exclusive, within the caps, repeated for a cause",
	},
	ackCheck:        {Rules: "INV-06, 07", What: "acks: the lease was live, and the frontier is right"},
	refusalCheck:    {Rules: "INV-06", What: "refused receipt handles: the lease was gone"},
	recoveryCheck:   {Rules: "INV-08 to 11", What: "partitions opened: only recent acks were undone"},
	slotCheck:       {Rules: "INV-12", What: "consumer state writes: the last durable state is kept"},
	quiescenceCheck: {Rules: "INV-17", What: "idle moments: no consumer missed a wake-up"},
	handoffCheck:    {Rules: "INV-18", What: "deliveries: each lease goes to one request"},
	waiterCheck:     {Rules: "INV-19", What: "waiting consumers served: in order"},
	retentionCheck:  {Rules: "INV-29", What: "deletions by retention: only of old messages"},
	tokenCheck:      {Rules: "INV-20, 21", What: "notifications to other nodes: each has a message"},
	childCheck:      {Rules: "INV-33", What: "records copied to a child: once and in order"},
	deadMarkCheck:   {Rules: "AVL-09", What: "members marked dead: after 30 s of silence"},
	delayCheck: {
		Rules: "RTY-05, 06",
		What:  "leases on tracked topics: not before the delay or backoff",
	},
	deadLetterCheck: {Rules: "RTY-03", What: "dead letters: durable before the message is settled"},
	duplicateCheck: {
		Rules: "RTY-11",
		What:  "dropped duplicates: the original is or will be delivered",
	},
	majorityCheck: {Rules: "REP-02", What: "202s with three copies: synced on two disks"},
	voteCheck:     {Rules: "REP-02", What: "votes: a power loss cannot undo them"},
	pauseCheck:    {Rules: "PAU-02", What: "consumes of a paused replicated topic: the pause holds"},
	freedCheck:    {Rules: "RCL-02, INV-29", What: "files under steady load: old messages are gone"},
	namedCheck:    {Rules: "MSG-02, 03", What: "actions on named messages: exact and durable"},
}

// Counts holds how often each of the main checks ran. Checkers count where they check, so a check
// that is never reached shows as 0.
type Counts [kinds]int

// Add adds d to c.
func (c *Counts) Add(d Counts) {
	for k, n := range d {
		c[k] += n
	}
}

// All yields every check with its count, including those that never ran.
func (c Counts) All() iter.Seq[Count] {
	return func(yield func(Count) bool) {
		for k, check := range checks {
			check.Runs = c[k]
			if !yield(check) {
				return
			}
		}
	}
}

// Checks returns how often the node's checks have run.
func (n *Node) Checks() Counts {
	c := n.checked
	c[leaseCheck] = n.Leases
	c[ackCheck] = n.Acks
	c[commitCheck] = n.Commits
	c[quiescenceCheck] = n.QuiescenceChecks
	return c
}

// Checks returns how often the checks on messages have run.
func (m *Messages) Checks() Counts { return m.checked }
