package workload

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// This file defines the short situations, and situations_cover.go chooses which of them to play.
//
// Many bugs have one shape: a message is in some state, that state has reached the disk, one fault
// strikes, and the next request shows that the state is gone. Random runs get there only by luck,
// because another fault is usually near enough to excuse the loss. So these situations are listed:
//
//	layout × kind of topic × setting × state of a message × strike × probe
//
// Each is an ordinary scenario file without expect lines, so only the checkers judge it. Its topic
// is t. The message a is put into the state, b is behind it with the same key, and c has another.

// traits is a set of facts about a situation, on which its other parts may depend.
type traits uint16

const (
	inCluster traits = 1 << iota
	oneCopy
	threeCopies
	plainTopic
	trackedTopic // which includes durable leases and order
	anyOrder
	hasHandle // a client has received message a
	hasAck
	// oneAtATime is set for a state that can be reached, and quickly, even if the topic allows only
	// one lease at a time.
	oneAtATime
	// growable is set if the topic's concurrency limit, if any, is large enough for a second
	// partition.
	growable

	movable = inCluster | oneCopy
	// fairTopic can have delays, and limits for its keys.
	fairTopic = trackedTopic | anyOrder
)

// variant is one value of one dimension. Its lists of steps are separated by semicolons.
type variant struct {
	name         string
	gives, needs traits
	flags        string // of the topic
	steps        string

	// before is inserted ahead of the last step of the state, so that a strike can disturb that
	// step.
	before string
	// recall is inserted ahead of the probe, for a state that only a particular request can
	// observe.
	recall string
	// basic marks the strikes that every deployment meets, after which a node has to rebuild a
	// partition's state or take it over. They get more combinations than the others.
	basic bool
}

var layouts = []variant{
	{name: "a single node", gives: oneCopy},
	{name: "a cluster with one copy", gives: inCluster | oneCopy},
	{name: "three copies", gives: inCluster | threeCopies, flags: "--replicas 3"},
}

var topicKinds = []variant{
	{name: "plain", gives: plainTopic | anyOrder},
	{name: "tracked", gives: trackedTopic | anyOrder, flags: "--tracked"},
	{name: "durable leases", gives: trackedTopic | anyOrder, flags: "--durable-leases"},
	{name: "ordered", gives: trackedTopic, flags: "--ordered"},
}

// topicSettings are tight enough that one lease, or one delivery, holds back the next.
var topicSettings = []variant{
	{gives: growable},
	{flags: "--concurrency 1", needs: oneAtATime},
	{flags: "--max-in-flight 1", gives: growable, needs: oneAtATime},
	{flags: "--rate 2/s", gives: growable, needs: oneAtATime},
	{flags: "--key-concurrency 1", gives: growable, needs: oneAtATime | fairTopic},
	{flags: "--key-rate 1/s", gives: growable, needs: oneAtATime | fairTopic},
	{flags: "--delete-acked", gives: growable},
}

// A situation costs CPU in proportion to its virtual time, so these are as short as they can be.
const (
	// settleStep outlasts the time within which a power loss may undo an ack. After it, no fault
	// may undo the state.
	settleStep = "sleep 2.5s"
	// leaseFlag outlasts settleStep, most strikes and the probe. It is also longer than the 10 s
	// for which an unconfirmed lease lasts, so that a lease which has wrongly become unconfirmed
	// ends visibly early.
	leaseFlag = "--visibility 15s"
)

const (
	produceA = "produce t a --key k"
	leaseA   = produceA + "; consume t"
	received = hasHandle | oneAtATime
)

var messageStates = []variant{
	{name: "waiting", gives: oneAtATime, steps: produceA + "; sleep 100ms"},
	{
		name: "ahead of many, in later frames",
		steps: produceA + "; sleep 100ms; produce t m1..m10 --key k; sleep 100ms; " +
			"produce t m11..m20 --key j",
	},
	{name: "delayed", gives: oneAtATime, needs: fairTopic, steps: produceA + " --delay 10s"},
	{name: "leased", gives: received, steps: leaseA},
	{name: "leased again", gives: received, steps: leaseA + "; release a; consume t"},
	{name: "renewed", gives: received, needs: plainTopic, steps: leaseA + "; sleep 1s; extend a"},
	{
		name: "extended", gives: received, needs: trackedTopic,
		steps: leaseA + " --visibility 2s; extend a " + leaseFlag,
	},
	{name: "expired", gives: received, needs: trackedTopic, steps: leaseA + " --visibility 1s"},
	{name: "nacked", gives: received, steps: leaseA + "; nack a"},
	{
		name: "in backoff", gives: received, needs: trackedTopic,
		flags: "--backoff 10s", steps: leaseA + "; nack a",
	},
	{
		name: "released with a delay", gives: received, needs: trackedTopic,
		steps: leaseA + "; release a --delay 10s",
	},
	{name: "acked", gives: received | hasAck, steps: leaseA + "; ack a"},
	{
		name: "acked above a lease", gives: hasHandle | hasAck,
		steps: "produce t first --key i; consume t; " + leaseA + "; ack a",
	},
	{
		name: "acked, and produced again with its ID", gives: received | hasAck, needs: trackedTopic,
		steps:  produceA + " --with-id; consume t; ack a",
		recall: produceA + " --with-id",
	},
	{
		name: "a dead letter", gives: received, needs: trackedTopic,
		flags: "--dead-letter dead --max-deliveries 1", steps: leaseA + "; nack a",
	},
}

// consumeAll asks for more than there is, so it also gets what should have stayed hidden.
const consumeAll = "consume t 30 --wait 1.5s"

var probes = []variant{
	{name: "consume", steps: consumeAll},
	{
		name: "use the old handle", needs: hasHandle,
		steps: "extend a --delivery 1; " + consumeAll + "; ack a --delivery 1",
	},
	// A node must save again what it has recovered, so these strike a second time.
	{name: "restart again", steps: "restart owner; " + consumeAll},
	{name: "crash again", steps: "crash owner; restart; " + consumeAll},
	// The final drain of every scenario then waits for the leases and delays to end.
	{name: "drain", steps: "drain t --wait 1s"},
}

// situation is one variant of each dimension.
type situation struct {
	layout, kind, setting, state, strike, probe *variant

	code combination // of the same variants
}

// isValid reports whether the situation has all that its parts need.
func (s situation) isValid() bool {
	var given, needed traits
	for _, v := range []*variant{s.layout, s.kind, s.setting, s.state, s.strike, s.probe} {
		given |= v.gives
		needed |= v.needs
	}
	return needed&^given == 0
}

// roleWord matches the names of nodes that refer to a topic.
var roleWord = regexp.MustCompile(`\b(owner|other)\b`)

// text returns the situation's scenario file.
func (s situation) text() string {
	var lines []string
	add := func(steps ...string) {
		for step := range strings.SplitSeq(strings.Join(steps, ";"), ";") {
			if step = strings.Join(strings.Fields(step), " "); step != "" {
				lines = append(lines, step)
			}
		}
	}

	if s.layout.gives&inCluster != 0 {
		add("nodes 3")
	}
	hasDeadLetters := strings.Contains(s.state.flags, "--dead-letter")
	if hasDeadLetters {
		add("topic dead --tracked " + s.layout.flags)
	}
	add(strings.Join([]string{
		"topic t", s.layout.flags, s.kind.flags, leaseFlag, s.setting.flags, s.state.flags,
	}, " "))

	steps := strings.Split(s.state.steps, ";")
	add(slices.Insert(steps, len(steps)-1, s.strike.before)...)
	add("produce t b --key k", "produce t c --key j", settleStep)
	add(s.strike.steps, s.state.recall, s.probe.steps)

	// Without these acks, the final drain would have to wait for the probe's leases to expire.
	if strings.Contains(s.probe.steps, consumeAll) {
		add("ack " + strings.Join(producedIn(lines), " "))
	}

	text := strings.Join(lines, "\n")
	if hasDeadLetters {
		text = roleWord.ReplaceAllString(text, "$1:t")
	}
	return fmt.Sprintf("# Topic: %s, on %s. Message: %s.\n# Fault: %s. Probe: %s.\n%s\n",
		s.kind.name, s.layout.name, s.state.name, s.strike.name, s.probe.name, text)
}

// producedIn returns the messages that some lines produce.
func producedIn(lines []string) (names []string) {
	for _, line := range lines {
		if words := strings.Fields(line); words[0] == "produce" && !slices.Contains(names, words[2]) {
			names = append(names, words[2])
		}
	}
	return names
}
