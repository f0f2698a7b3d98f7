//go:build integration

package systemtest

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"narad/sim/disk"
)

// features are what a seed may enable, each with probability 2/3.
var features = []string{
	"users",       // security is on, and rights are granted and revoked
	"metadata",    // concurrent changes to a few topics
	"schemas",     // schema changes among them
	"slow-bodies", // their request bodies arrive late
	"children",    // a child that is attached throughout, and others that come and go
	"scrubs",      // every node scrubs its disk every few seconds
	"linger",      // children trail their parents
	"unconsumed",  // new topics whose messages stay until the end
	"slow-moves",  // more data, at the lowest move rate
	"snapshots",   // frequent Raft snapshots, and a short log
	"batches",     // batch produces
	"conformance", // a sample of the HTTP conformance cases, after the faults
	"grown",       // the cluster starts as a single node
	"remote",      // a remote child, which copies to a second cluster
	"mutual-tls",  // peers present certificates
	"dns",         // peers have host names, and lookups are slow or fail
}

// rarerFeatures each have probability 1/3.
var rarerFeatures = []string{
	"purges",       // a topic is purged between two produces
	"bad-changes",  // topic changes with an invalid setting
	"few-files",    // a low descriptor limit, so that files are opened for each use
	"mount-points", // the directories of short-lived topics cannot be renamed or removed
	"clock-rot",    // the clock file is damaged while a node is down
	"imported",     // the first node's volume was written by an embedded engine
	"intruder",     // garbage, idle connections and wrong credentials on the peer ports
	"bursts",       // many simultaneous calls on one client, which merges them
	"workers",      // jobs for client.Work, whose workers are redeployed while nodes freeze
}

// kind is a kind of fault or operator action.
type kind struct {
	name  string
	scope scope
	do    func(*run, step)
}

type scope int

const (
	anyNode   scope = iota
	inCluster       // it needs peers
	operator        // so does this, and it waits for the operator's previous action
)

var kinds = []kind{
	{"crash", anyNode, (*run).crash},
	{"power-loss", anyNode, (*run).powerLoss},
	{"restart", anyNode, (*run).restart},
	{"clock-skew", anyNode, (*run).skewClock},
	{"full-disk", anyNode, (*run).fillDisk},
	{"hung-disk", anyNode, (*run).hangDisk},
	{"disk-errors", anyNode, (*run).failDisk},
	{"bit-rot", anyNode, (*run).rotMessages},
	{"isolate", inCluster, (*run).isolate},
	{"cut-link", inCluster, (*run).cutLink},
	{"raft-rot", operator, (*run).rotMetadata},
	{"wipe", operator, (*run).wipe},
	{"restore", operator, (*run).restore},
	{"resurrect", operator, (*run).resurrect},
	{"clone", operator, (*run).clone},
	{"new-address", operator, (*run).readdress},
	{"recover", operator, (*run).recoverCluster},
	{"join", operator, (*run).join},
	{"decommission", operator, (*run).decommission},
	{"forget", operator, (*run).forget},
	{"abort-move", inCluster, (*run).abortMoves},
}

// freezing is not among the kinds that a plan draws from. It comes with the feature "workers".
var freezing = kind{"freeze", anyNode, (*run).freeze}

// lateMount is drawn separately too, so that it leaves the rest of each plan as it was.
var lateMount = kind{"late-mount", operator, (*run).mountLate}

// aim says how a step chooses its victim. Moves are short, so a random time would seldom hit one.
type aim string

const (
	atAny    aim = "any"
	atLeader aim = "leader"
	atSource aim = "source" // the step begins early if a partition is moving
	atTarget aim = "target"
)

// step is one fault or operator action.
type step struct {
	At, For time.Duration
	Kind    string
	Node    int // selects the victim if nothing matches the aim
	Aim     aim
	Variant int       // selects among the forms of this kind
	ends    [2]string // of the move that the step has hit, victim first; set during the run
}

// plan is everything about a run that its seed determines.
type plan struct {
	Seed             uint64
	Nodes            int
	Features, Faults []string
	Disk             disk.Personality
	Latency          time.Duration
	Steps            []step
}

// silences are the faults that may last until the copy of a moving partition is promoted.
var silences = []string{"crash", "power-loss", "isolate"}

// faultPeriod is when steps may begin.
const faultPeriod = 25 * time.Second

// newPlan returns the plan of a seed. Every fourth is for the application.
func newPlan(seed uint64) plan {
	if *routine || seed%4 == 0 {
		return newAppPlan(seed, *routine)
	}
	rng := rand.New(rand.NewPCG(seed, 28))
	p := plan{
		Seed: seed, Nodes: []int{1, 3, 3, 3, 3, 3, 3, 3, 4, 5}[rng.IntN(10)],
		Disk: disk.Personality(rng.IntN(2)), Latency: time.Millisecond << rng.IntN(3),
	}
	for _, f := range features {
		if rng.IntN(3) > 0 {
			p.Features = append(p.Features, f)
		}
	}
	p.Features = slices.DeleteFunc(p.Features, func(f string) bool {
		return (f == "schemas" || f == "slow-bodies") && !p.has("metadata") && !p.has("users") ||
			f == "linger" && !p.has("children") || f == "remote" && !p.has("users") ||
			slices.Contains([]string{"grown", "slow-moves", "mutual-tls", "dns"}, f) && p.Nodes == 1
	})
	for want := 3 + rng.IntN(5); len(p.Faults) < want; {
		k := kinds[rng.IntN(len(kinds))]
		if slices.Contains(p.Faults, k.name) || k.scope != anyNode && p.Nodes == 1 {
			continue
		}
		p.Faults = append(p.Faults, k.name)
		count, aims := 1, []aim{atAny, atLeader}
		if k.scope != operator {
			count, aims = 1+rng.IntN(2), []aim{atAny, atAny, atLeader, atSource, atTarget}
		}
		for range count {
			// The classes straddle the timeouts: reroute, stall, dead mark and promotion.
			longest := []time.Duration{2, 8, 20, 50}[rng.IntN(4)] * time.Second
			aim := aims[rng.IntN(len(aims))]
			if aim == atSource && rng.IntN(10) == 0 && slices.Contains(silences, k.name) {
				longest = 240 * time.Second
			}
			p.Steps = append(p.Steps, step{
				At:   time.Duration(rng.Int64N(int64(faultPeriod))),
				For:  longest/2 + time.Duration(rng.Int64N(int64(longest/2))),
				Kind: k.name, Node: rng.IntN(60), Aim: aim, Variant: rng.IntN(60),
			})
		}
	}
	// These features have odds of their own.
	if rng.IntN(3) > 0 {
		p.Features = append(p.Features, "tracked") // the parent is a tracked topic
		if rng.IntN(3) == 0 {
			p.Features = append(p.Features, "switch") // but only from some time under load
		}
		if rng.IntN(2) == 0 {
			p.Features = append(p.Features, "redrive") // its dead letters are redriven now and then
		}
		if rng.IntN(2) == 0 {
			p.Features = append(p.Features, "spills") // its ledgers are small, and one gets many delays
		}
	}
	for _, f := range rarerFeatures {
		if rng.IntN(3) == 0 && p.admits(f) {
			p.Features = append(p.Features, f)
		}
	}
	if p.has("workers") {
		p.addFreezes(rng)
	}
	// A stream of its own leaves the rest of each plan as it was.
	if rand.New(rand.NewPCG(seed, 43)).IntN(3) == 0 && p.admits("pauses") {
		p.Features = append(p.Features, "pauses") // new topics are paused and resumed
	}
	if rand.New(rand.NewPCG(seed, 51)).IntN(3) == 0 && p.admits("limits") {
		p.Features = append(p.Features, "limits") // new topics have them, and the traffic has loose ones
	}
	if own := rand.New(rand.NewPCG(seed, 61)); own.IntN(4) == 0 && p.Nodes > 1 {
		p.Faults = append(p.Faults, lateMount.name)
		p.Steps = append(p.Steps, step{
			At: time.Duration(own.Int64N(int64(faultPeriod))), For: time.Duration(2+own.IntN(10)) * time.Second,
			Kind: lateMount.name, Node: own.IntN(60), Aim: []aim{atAny, atLeader}[own.IntN(2)], Variant: own.IntN(60),
		})
	}
	if rand.New(rand.NewPCG(seed, 44)).IntN(3) == 0 {
		p.Features = append(p.Features, "delete-acked") // in the traffic's topics and the replica
	}
	if rand.New(rand.NewPCG(seed, 45)).IntN(3) == 0 {
		p.Features = append(p.Features, "sqs") // AWS's SDK uses a queue; with "users" it has a key
	}
	if rand.New(rand.NewPCG(seed, 46)).IntN(6) == 0 {
		p.Features = append(p.Features, "net-http") // the event loop, which is the default, is off
	}
	if rng := rand.New(rand.NewPCG(seed, 50)); rng.IntN(3) == 0 && p.Nodes >= 3 {
		p.addReplicas(rng)
	}
	p.drawBackups(3)
	slices.Sort(p.Faults)
	slices.SortFunc(p.Steps, func(a, b step) int { return cmp.Compare(a.At, b.At) })
	return p
}

// drawBackups gives one plan in several backups under chains of jobs, and half of those a restore.
func (p *plan) drawBackups(oneIn int) {
	rng := rand.New(rand.NewPCG(p.Seed, 133))
	if rng.IntN(oneIn) == 0 {
		p.Features = append(p.Features, "backups")
		if rng.IntN(2) == 0 {
			p.Features = append(p.Features, "restores")
		}
	}
}

// addFreezes freezes one node at a time, for less or more than a lease. Half of the plans lose their
// other faults, which would excuse much of what a freeze must not cause.
func (p *plan) addFreezes(rng *rand.Rand) {
	if rng.IntN(2) == 0 {
		p.Faults, p.Steps = nil, nil
	}
	p.Faults = append(p.Faults, freezing.name)
	for at := time.Duration(0); at < faultPeriod; {
		s := step{
			At:   at + time.Duration(rng.Int64N(int64(2*visibility))),
			For:  time.Second + time.Duration(rng.Int64N(int64(3*visibility))),
			Kind: freezing.name, Node: rng.IntN(60), Aim: atAny,
		}
		p.Steps = append(p.Steps, s)
		at = s.At + s.For
	}
}

// admits reports whether one of rarerFeatures fits the rest of the plan.
func (p plan) admits(feature string) bool {
	switch feature {
	case "intruder":
		return p.Nodes > 1
	case "imported":
		return p.Nodes == 1 || p.has("grown")
	case "pauses", "limits":
		// These faults start nodes from older metadata, which lacks the change.
		return !slices.ContainsFunc([]string{"recover", "restore", "resurrect", "raft-rot"}, p.enables)
	case "purges":
		// A recovery may undo a purge. Purges on restored volumes are left to the simulator.
		return !p.enables("recover") && !p.enables("restore") && !p.enables("raft-rot")
	}
	return true
}

func (p plan) has(feature string) bool { return slices.Contains(p.Features, feature) }

// enables reports whether the plan has all features and faults in a comma-separated list.
func (p plan) enables(list string) bool {
	return list == "" || !slices.ContainsFunc(strings.Split(list, ","), func(name string) bool {
		return !p.has(name) && !slices.Contains(p.Faults, name)
	})
}

func (p plan) summary() string {
	return fmt.Sprintf("seed=%d nodes=%d features=%s faults=%s",
		p.Seed, p.Nodes, strings.Join(p.Features, ","), strings.Join(p.Faults, ","))
}

func (p plan) String() string {
	text := fmt.Sprintf("%s\ndisk=%v latency=%v\n", p.summary(), p.Disk, p.Latency)
	for _, s := range p.Steps {
		text += fmt.Sprintf("%+v\n", s)
	}
	return text
}
