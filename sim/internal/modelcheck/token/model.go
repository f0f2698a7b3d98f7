package token

const (
	maxNodes     = 4
	maxConsumers = 5
	maxRecords   = 3
	maxLine      = 5
	maxHolds     = 3
	maxNet       = 20
)

// Durations, in ticks of 250 ms.
const (
	window  = 1  // consumers that park this soon after a registration share it
	budget  = 2  // timeout of a call to an owner
	hold    = 4  // how long an owner waits for the claim
	refresh = 8  // interval between registrations
	lease   = 28 // stands in for the visibility timeout, which exceeds all the others
)

// World configures the actors, the possible events and the disabled rules.
type World struct {
	Owners int   // the first nodes own partitions
	Home   []int // the node of each consumer
	At     []int // the owner of each record
	Off    Rule

	Leaves  int  // how many clients may leave before they are served
	Returns int  // how many delivered records may return, by nack or lease expiry
	Extras  int  // how many timer-driven registrations and probes may happen
	Cap     int  // maximum concurrent leases per owner; 0 is unlimited
	Fair    int  // if set, an endless steady stream in which nobody is passed over more often than this
	Twins   bool // treat a node's consumers as symmetric: fewer states, but traces mix up their names
	Loose   bool // continue past some violations, to see their consequences

	Timed  bool
	Wait   []int // ticks that each consumer waits; if empty, until it is served
	Faults int   // how many faults may happen
	Fault  Fault // which kinds
	Hit    Kind  // if set, faults affect only messages of this kind
	Old    int   // number of owners running an old release without claims
	Hold   int   // overrides the ticks that an owner waits for a claim
	Bound  int   // ticks that a record may wait after a fault
	Worst  *int  // receives the longest wait seen
}

// Rule is a design rule. The tests show what breaks without each one.
type Rule uint64

const (
	GateByHolds       Rule = 1 << iota // an owner notifies no more nodes than it has records
	ReserveByClaim                     // a notification reserves nothing
	ReserveFirst                       // a claim reserves in the step that ends its hold
	ClaimEndsHold                      // a claim ends its hold even if it gets no record
	ProbeKeepsHold                     // a plain probe ends no hold
	PassEndsHold                       // a pass ends its hold
	PumpAfterHold                      // the pump runs whenever a hold ends
	LocalWaitsForHold                  // the pump keeps held records from local consumers, too
	CountLeased                        // a leased record cannot be promised
	CountCap                           // a record beyond the cap cannot be promised
	AckPumps                           // an ack that makes room under the cap runs the pump
	ReleasePumps                       // a returned record runs the pump

	ReplaceToken    // one token per node
	KeepPlace       // a replaced token keeps its place in the queue
	NeverShorten    // a replaced token lives at least as long as before
	LongestTTL      // the TTL covers all of the node's consumers
	WindowInTTL     // plus 250 ms for consumers that share the registration
	ShareOnlyIfLong // a consumer shares only a registration that outlives its wait
	DurationNotTime // the TTL is sent as a duration
	LetLapse        // unneeded tokens are left to expire
	RegisterPumps   // a registration runs the pump

	RegisterOnPark // a parking consumer ensures that each owner has a token
	RenewOnNotify  // a notified node registers again for its other consumers
	ForgetSpent    // a notification spends the token
	ForgetOnlyThat // but not the tokens at other owners
	MarkWhenSent   // a registration counts from when it is sent, not acknowledged
	PassOn         // an unused wake-up goes to the next consumer, or back to the owner

	GiveBack          // a record that arrives for an abandoned call is released
	CancelCalls       // an abandoned call is cancelled at the owner, with retries
	GoOn              // a silent owner does not stop a consumer from asking the next one
	DoubtAfterFailure // an unacknowledged registration does not count
	BelongToLink      // tokens and holds end with the connection, at both ends
	LapsedToBack      // a node that let a hold expire goes to the back of the queue
	RetryPlain        // a claim that an old owner rejects is retried as a plain probe
)

// Fault is a kind of fault.
type Fault uint8

const (
	Lose    Fault = 1 << iota // a message is lost silently
	Break                     // a connection breaks: a message is lost and both ends notice
	Delay                     // a message arrives at any later time
	Restart                   // an owner restarts, forgetting tokens, holds and leases
	Drop                      // an owner drops a token
	Die                       // a process with consumers dies, and its peers notice
	Vanish                    // a machine with consumers disappears silently
)

// State is the processes' memory and the messages in flight. A timer holds its remaining ticks plus
// one: 0 is stopped and 1 is due.
type State struct {
	Consumers [maxConsumers]Consumer
	Records   [maxRecords]Record
	Nodes     [maxNodes]Node
	Net       [maxNet]Message // sorted, since messages may be reordered

	Left, Returned, Extra, Failed uint8 // usage of the World's budgets
	Frames                        uint8 // 1 + registrations since a steady stream's latest record arrived
}

// Consumer is a client that asks for one record at a time.
type Consumer struct {
	State      ConsumerState
	At         uint8 // the owner it is talking to
	Wait, Call uint8 // timers for the client's wait and its current call
	Try        uint8 // abandoned calls; tells a late response from the current one
	Over       uint8 // times it was passed over in a steady stream
}

// ConsumerState is the state of a consumer.
type ConsumerState uint8

const (
	Away ConsumerState = iota
	Probing
	Parked
	Woken // notified of a record, but has not acted yet
	Claiming
	Dead
)

// Record is a message in the queue.
type Record struct {
	Is       Place
	Lease    uint8 // timer
	Nonce    uint8 // a new one for each lease
	For, Try uint8 // the call it is leased to; 0 if that node is dead
	Waited   uint8
}

// Place is the state of a record.
type Place uint8

const (
	Future   Place = iota
	Ready          // committed and unleased
	Reserved       // for a node that was notified; only without ReserveByClaim
	Sent           // leased, with the response in flight
	Held           // leased, and a client has it
	Done
)

// Node is a process. Line and Holds are its state as an owner; Tokens is its view of its own tokens
// at other owners.
type Node struct {
	Line   [maxLine]Waiter // the waiters, in order: local consumers and tokens of peers
	Holds  [maxHolds]Waiter
	Tokens [maxNodes]Token
	Dead   bool
	Gone   uint8 // ticks since it died
}

// Waiter is a consumer (10 + its number), or a token or hold of a node (1 + its number).
type Waiter struct{ Who, Left uint8 }

// Token is presumed to be registered at the owner while Fresh is running.
type Token struct{ Fresh, TTL uint8 }

// Message travels between two nodes.
type Message struct {
	Kind          Kind
	From, To      uint8
	Consumer, Try uint8 // the caller: 1 + its number
	Record, Nonce uint8 // 1 + its number; 0 for none
	TTL           uint8
	Refused, Late bool
}

// Kind is the kind of a message.
type Kind uint8

const (
	None Kind = iota
	Probe
	Claim
	Response // the response to either
	Register
	Registered // its response, which matters only without MarkWhenSent
	Notify
	Pass
	Release // returns a record, identified by its lease
	Cancel  // abandons a call and releases its reservations
	Retire  // removes an unneeded token; only without LetLapse
)
