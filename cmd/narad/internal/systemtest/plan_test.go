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

// features are what a seed may enable, each with probability 1/2.
var features = []string{
	"users",       // security is on, and rights are granted and revoked
	"metadata",    // concurrent changes to a few topics
	"schemas",     // schema changes among them
	"slow-bodies", // their request bodies arrive late
	"children",    // a child that is attached throughout, and others that come and go
	"linger",      // children trail their parents
	"unconsumed",  // new topics whose messages stay until the end
	"slow-moves",  // more data, at the lowest move rate
	"snapshots",   // frequent Raft snapshots, and a short log
	"batches",     // batch produces
	"net-http",    // the fast path is off
	"conformance", // a sample of the HTTP conformance cases, after the faults
	"grown",       // the cluster starts as a single node
}

// kind is a kind of fault or operator action.
type kind struct {
	name    string
	cluster bool // it needs peers
	do      func(*run, step)
}

var kinds = []kind{
	{"crash", false, (*run).crash},
	{"power-loss", false, (*run).powerLoss},
	{"restart", false, (*run).restart},
	{"clock-skew", false, (*run).skewClock},
	{"full-disk", false, (*run).fillDisk},
	{"hung-disk", false, (*run).hangDisk},
	{"disk-errors", false, (*run).failDisk},
	{"bit-rot", false, (*run).rotMessages},
	{"isolate", true, (*run).isolate},
	{"cut-link", true, (*run).cutLink},
	{"raft-rot", true, operator((*run).rotMetadata)},
	{"wipe", true, operator((*run).wipe)},
	{"restore", true, operator((*run).restore)},
	{"resurrect", true, operator((*run).resurrect)},
	{"clone", true, operator((*run).clone)},
	{"new-address", true, operator((*run).readdress)},
	{"recover", true, operator((*run).recoverCluster)},
	{"join", true, operator((*run).join)},
	{"decommission", true, operator((*run).decommission)},
	{"forget", true, operator((*run).forget)},
	{"abort-move", true, (*run).abortMoves},
}

// step is one fault or operator action.
type step struct {
	At, For time.Duration
	Kind    string
	Node    int  // selects the victim among the current machines
	Leader  bool // the victim is the leader instead
	Variant int  // selects among the forms of this kind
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

// faultPeriod is when steps may begin.
const faultPeriod = 40 * time.Second

func newPlan(seed uint64) plan {
	rng := rand.New(rand.NewPCG(seed, 28))
	p := plan{
		Seed: seed, Nodes: []int{1, 3, 3, 3, 3, 3, 3, 3, 4, 5}[rng.IntN(10)],
		Disk: disk.Personality(rng.IntN(2)), Latency: time.Millisecond << rng.IntN(3),
	}
	for _, f := range features {
		if rng.IntN(2) == 0 {
			p.Features = append(p.Features, f)
		}
	}
	p.Features = slices.DeleteFunc(p.Features, func(f string) bool {
		return (f == "schemas" || f == "slow-bodies") && !p.has("metadata") && !p.has("users") ||
			f == "linger" && !p.has("children") || (f == "grown" || f == "slow-moves") && p.Nodes == 1
	})
	for want := 2 + rng.IntN(5); len(p.Faults) < want; {
		k := kinds[rng.IntN(len(kinds))]
		if slices.Contains(p.Faults, k.name) || k.cluster && p.Nodes == 1 {
			continue
		}
		p.Faults = append(p.Faults, k.name)
		for range 1 + rng.IntN(2) {
			// The classes straddle the timeouts: reroute, stall, dead mark and promotion.
			longest := []time.Duration{2, 2, 8, 8, 8, 20, 20, 20, 60, 60, 60, 200}[rng.IntN(12)] * time.Second
			p.Steps = append(p.Steps, step{
				At:   time.Duration(rng.Int64N(int64(faultPeriod))),
				For:  longest/4 + time.Duration(rng.Int64N(int64(longest*3/4))),
				Kind: k.name, Node: rng.IntN(60), Leader: rng.IntN(4) == 0, Variant: rng.IntN(60),
			})
		}
	}
	slices.Sort(p.Faults)
	slices.SortFunc(p.Steps, func(a, b step) int { return cmp.Compare(a.At, b.At) })
	return p
}

func (p plan) has(feature string) bool { return slices.Contains(p.Features, feature) }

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
