package token

const (
	maxNodes     = 4
	maxConsumers = 5
	maxRecords   = 3
	maxLine      = 5
	maxHolds     = 3
	maxNet       = 20
)

// Ticks of 250 ms.
const (
	window  = 1  // consumers that park this soon after a registration share it
	budget  = 2  // a call to an owner
	hold    = 4  // how long an owner waits for the claim
	refresh = 8  // between two registrations
	lease   = 28 // stands for the visibility time, which is longer than all others
)

// World names the actors, the possible events, and the rules that are switched off.
type World struct {
	Owners int   // the first nodes own partitions
	Home   []int // the node of each consumer
	At     []int // the owner of each record
	Off    Rule

	Leaves  int  // how many clients may leave before they are served
	Returns int  // how many records may come back after delivery: nacked, or the lease lapsed
	Extras  int  // how many registrations and probes may happen that only a timer explains
	Cap     int  // an owner leases no more records at once; 0: as many as there are
	Fair    int  // a calm stream without end, in which nobody is passed over more often than this
	Twins   bool // consumers of one node are alike: fewer states, but stories mix up their names
	Loose   bool // go on after some violations, to see what comes of them

	Timed  bool
	Wait   []int // ticks that each consumer waits; none: until it is served
	Faults int   // how many faults may happen
	Fault  Fault // which ones
	Hit    Kind  // only to messages of this kind
	Old    int   // this many owners are of a release that knows no claims
	Hold   int   // ticks that an owner waits for the claim, if not the usual ones
	Bound  int   // ticks that a record may wait after a fault
	Worst  *int  // the longest wait that was seen
}

// Rule is a rule of the design. The tests show what happens without it.
type Rule uint64

const (
	GateByHolds       Rule = 1 << iota // an owner notifies no more nodes than it has records
	ReserveByClaim                     // a notification reserves nothing
	ReserveFirst                       // a claim reserves in the step that ends its hold
	ClaimEndsHold                      // a claim ends its hold, also without a record
	ProbeKeepsHold                     // a plain probe ends no hold
	PassEndsHold                       // a pass ends its hold
	PumpAfterHold                      // each end of a hold runs the pump
	LocalWaitsForHold                  // the pump keeps held records from local consumers, too
	CountLeased                        // a leased record cannot be promised
	CountCap                           // a record beyond the cap cannot be promised
	AckPumps                           // an ack that makes room under the cap runs the pump
	ReleasePumps                       // a record that comes back runs the pump

	ReplaceToken    // one token for each node
	KeepPlace       // a replaced token keeps its place in the line
	NeverShorten    // a replaced token lives at least as long as before
	LongestTTL      // the time to live covers all consumers of the node
	WindowInTTL     // and 250 ms for consumers that share the registration
	ShareOnlyIfLong // a consumer shares only a registration that outlives its wait
	DurationNotTime // the time to live travels as a duration
	LetLapse        // nobody removes a token that is not needed any more
	RegisterPumps   // a registration runs the pump

	RegisterOnPark // each consumer that parks sees to a token at each owner
	RenewOnNotify  // a notified node registers again for its other consumers
	ForgetSpent    // a notification has spent the token
	ForgetOnlyThat // but not those at other owners
	MarkWhenSent   // a registration counts from its sending, not from its answer
	PassOn         // an unused wake-up goes to the next consumer, or back

	GiveBack          // a record that comes for a call that is over goes back
	CancelCalls       // a call that is over is cancelled at the owner, until that has heard it
	GoOn              // a silent owner keeps nobody from asking the next one
	DoubtAfterFailure // a registration without an answer does not count
	BelongToLink      // tokens and holds end with the connection, at both ends
	LapsedToBack      // a node that let a hold lapse stands behind all others
	RetryPlain        // a claim that an old owner refuses is sent again as a plain probe
)

// Fault is a kind of fault.
type Fault uint8

const (
	Lose    Fault = 1 << iota // a message is lost, and nobody notices
	Break                     // a connection breaks: a message is lost, both ends notice
	Delay                     // a message arrives at any later time
	Restart                   // an owner starts again and has forgotten tokens, holds and leases
	Drop                      // an owner drops a token
	Die                       // a process with consumers dies, and its peers notice
	Vanish                    // a machine with consumers is gone, and nobody notices
)

// State is all that the processes remember, and what is under way between them. Timers hold the
// ticks left plus one: 0 is a timer that does not run, 1 one that is due.
type State struct {
	Consumers [maxConsumers]Consumer
	Records   [maxRecords]Record
	Nodes     [maxNodes]Node
	Net       [maxNet]Message // sorted: messages overtake each other

	Left, Returned, Extra, Failed uint8 // how much of what World allows has happened
	Frames                        uint8 // 1 + registrations since a record of a calm stream came
}

// Consumer is a client that asks for one record at a time.
type Consumer struct {
	Does       Doing
	At         uint8 // the owner that it deals with
	Wait, Call uint8 // timers: of the client, and of its call
	Try        uint8 // calls that it gave up: distinguishes a late answer from the right one
	Over       uint8 // how often it was passed over in a calm stream
}

// Doing is the state of a consumer.
type Doing uint8

const (
	Away Doing = iota
	Probing
	Parked
	Woken // knows that a record is there, and has not acted yet
	Claiming
	Dead
)

// Record is a message of the queue.
type Record struct {
	Is       Place
	Lease    uint8 // timer
	Nonce    uint8 // a new one for each lease
	For, Try uint8 // the call that it was leased to; 0: one of a dead node
	Waited   uint8
}

// Place is the state of a record.
type Place uint8

const (
	Future   Place = iota
	Ready          // committed, and nobody has it
	Reserved       // for a node that was notified; only without ReserveByClaim
	Sent           // leased, and the answer is under way
	Held           // leased, and a client has it
	Done
)

// Node is a process. Line and Holds are those of an owner; Tokens is what it believes about its
// own tokens at others.
type Node struct {
	Line   [maxLine]Waiter // the waiters, in order: local consumers and tokens of peers
	Holds  [maxHolds]Waiter
	Tokens [maxNodes]Token
	Dead   bool
	Gone   uint8 // ticks since then
}

// Waiter is a consumer (10 + its number), or a token or hold of a node (1 + its number).
type Waiter struct{ Who, Left uint8 }

// Token counts as standing at the owner while Fresh runs.
type Token struct{ Fresh, TTL uint8 }

// Message travels between two nodes.
type Message struct {
	Kind          Kind
	From, To      uint8
	Consumer, Try uint8 // the caller: 1 + its number
	Record, Nonce uint8 // 1 + its number; 0: nothing there
	TTL           uint8
	Refused, Late bool
}

// Kind is the kind of a message.
type Kind uint8

const (
	None Kind = iota
	Probe
	Claim
	Answer // to these two
	Register
	Registered // the answer, which matters only without MarkWhenSent
	Notify
	Pass
	Release // a record goes back, named by its lease
	Cancel  // a call is over: its reservations go back
	Retire  // a token is not needed; only without LetLapse
)
