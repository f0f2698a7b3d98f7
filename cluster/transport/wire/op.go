package wire

import "fmt"

// Op identifies an operation. Each is declared next to its messages. Numbers are assigned in
// blocks:
//
//	 1 to 19  members, topics, acks
//	20 to 29  commits
//	30 to 39  consumes and tokens
//	40 to 59  moves
//	60 to 79  children
//	80 to 99  operator queries
//	100 to 109  resumed moves
//	110 to 119  replica groups
type Op uint8

var opNames [256]string

// newOp declares an operation. The name appears in errors and metrics. A number that is used twice
// panics at startup.
func newOp(number Op, name string) Op {
	if taken := opNames[number]; taken != "" {
		panic("wire: " + name + " has the number of " + taken)
	}
	opNames[number] = name
	return number
}

// String returns the name of the operation.
func (o Op) String() string {
	if name := opNames[o]; name != "" {
		return name
	}
	return fmt.Sprintf("op_%d", uint8(o))
}

// Operations on the open messages of one partition. Their messages are made of the engine's types,
// so package cluster defines them.
var (
	OpListOpen   = newOp(80, "list_open")
	OpActOnNamed = newOp(81, "act_on_named")
)

// OpDispatch asks a node to commit what it has accepted for a topic without lingering.
var OpDispatch = newOp(82, "dispatch") // a topic → the partitions that it has spilled for

// OpHold places, renews or releases a backup's hold on acked messages.
var OpHold = newOp(88, "hold") // Report → nothing

// OpScrub begins a scrub, or prepares the repair of what one has found. Package cluster defines the
// request and the reply.
var OpScrub = newOp(89, "scrub") // Report → Report

// Operations on the limits of a topic. Package cluster defines the report and its reply.
var (
	OpReportLeases = newOp(37, "report_leases")
	OpAskForReport = newOp(38, "ask_for_report") // Raw, the topic's name → nothing
)

// OpSizes asks what a node holds of some topics.
var OpSizes = newOp(39, "sizes") // Report → Report
