package workload

import (
	"slices"
	"time"

	"narad/sim"
	"narad/sim/plan"
)

// This file lets the shrinker scale a failing run down. Before each call, fault or script, the
// workload asks one of the may... functions, which counts the event and refuses it beyond the
// limit.

// Limits scale a run down, for shrinking. Each limit caps a plan value or the number of some event,
// and changes no choice made before it takes effect. Zero is a real limit unless noted otherwise.
type Limits struct {
	// Operations counts the client calls before the traffic ends, except for topic creation.
	Operations int `json:"operations"`
	// Strikes counts the nemesis's crashes and pauses, and the crashes armed for a recovery.
	Strikes    int           `json:"strikes"`
	Traffic    time.Duration `json:"traffic_ns"`
	Producers  int           `json:"producers"` // per node
	Consumers  int           `json:"consumers"` // per node
	Topics     int           `json:"topics"`
	Partitions int           `json:"partitions"` // per topic
	Size       int           `json:"size"`       // largest payload, in bytes
	// Policy 0 forces uniform scheduling, with no starved or held tasks. 1 allows the seed's
	// policy.
	Policy int `json:"policy"`
	// FaultsBelow is the number of file operations that may fail, plus one. Batch is the maximum
	// number of messages per client call. For both, 0 means no limit.
	FaultsBelow int `json:"faults_below,omitempty"`
	Batch       int `json:"batch,omitempty"`
	// ScriptsBelow is the number of scripts allowed, plus one. 0 means no limit.
	ScriptsBelow int `json:"scenes_below,omitempty"`
	// Without lists the client calls to skip, in ascending order. Calls are numbered from 0,
	// including skipped ones. Clients do not retry a skipped call.
	Without []int `json:"without,omitempty"`
	// Dropped names whole parts to skip: scripts, kinds of fault, the clients of a node, topics.
	Dropped []string `json:"dropped,omitempty"`
}

// cut applies the limits to a plan.
func (l *Limits) cut(p plan.Plan) plan.Plan {
	if l == nil {
		return p
	}
	if l.Policy <= 0 {
		p.Policy.Linger = ""
	}
	p.Traffic = min(p.Traffic, l.Traffic)
	p.Producers = min(p.Producers, l.Producers)
	p.Consumers = min(p.Consumers, l.Consumers)
	p.Size = min(p.Size, max(l.Size, 1))
	p.Topics = p.Topics[:min(len(p.Topics), max(l.Topics, neededTopics(&p)))]
	if len(p.Topics) == 1 {
		p.Topics[0].MaxDeliveries, p.Topics[0].DeadLetterTopic = 0, ""
	}
	for i := range p.Topics {
		p.Topics[i].Partitions = min(p.Topics[i].Partitions, max(l.Partitions, 1))
	}
	return p
}

// used returns the tightest limits that would not have changed the run.
func (r *run) used() Limits {
	l := Limits{
		Operations:   r.operations,
		Strikes:      r.strikes,
		Traffic:      r.plan.Traffic,
		Producers:    r.plan.Producers,
		Consumers:    r.plan.Consumers,
		Topics:       len(r.plan.Topics),
		Size:         r.plan.Size,
		FaultsBelow:  r.faults + 1,
		Batch:        r.batch,
		ScriptsBelow: r.scripts + 1,
	}
	if r.limits != nil {
		l.Dropped = r.limits.Dropped
		for _, number := range r.limits.Without {
			if number < r.operations {
				l.Without = append(l.Without, number)
			}
		}
	}
	for _, t := range r.plan.Topics {
		l.Partitions = max(l.Partitions, t.Partitions)
	}
	if r.lingered || r.hasPolicy || !isPlain(r.plan.Policy) {
		l.Policy = 1
	}
	return l
}

func isPlain(p sim.Policy) bool { return p.Kind == sim.Uniform && !p.Starve && p.Linger == "" }

// mayLinger reports whether the limits allow tasks to be held at a point.
func (r *run) mayLinger() bool {
	may := r.limits == nil || r.limits.Policy > 0
	r.lingered = r.lingered || may
	return may
}

// linger holds tasks at a point from now on, if the limits allow it.
func (r *run) linger(point string, d time.Duration) {
	if r.mayLinger() {
		r.w.Linger(point, d)
	}
}

// mayCall counts a client call and reports whether it may be made. The first call beyond the limit
// ends the traffic.
func (r *run) mayCall(n *node, name string) callOutcome {
	if r.draining {
		return responded
	}
	if r.limits != nil && r.operations >= r.limits.Operations {
		r.stopping = true
		return unsent
	}
	if !r.tryEnterPart(clientPart, "clients of "+n.name) {
		r.operations++
		return omitted
	}
	if r.record {
		r.calls = append(r.calls, CallMade{r.operations, r.w.Current().String(), name})
	}
	r.operations++
	if r.limits != nil {
		if _, out := slices.BinarySearch(r.limits.Without, r.operations-1); out {
			return omitted
		}
	}
	return responded
}

// CallMade is a client call that [Limits] may skip.
type CallMade struct {
	Number       int
	Client, Name string
}

// mayFail counts a file call that is about to fail, and reports whether it may.
func (r *run) mayFail() bool {
	if r.limits != nil && r.limits.FaultsBelow > 0 && r.faults+1 >= r.limits.FaultsBelow {
		return false
	}
	if !r.tryEnterPart(faultPart, "failing file calls") {
		return false
	}
	r.faults++
	return true
}

// mayPlay counts a script that is about to begin, and reports whether it may.
func (r *run) mayPlay() bool {
	if r.limits != nil && r.limits.ScriptsBelow > 0 && r.scripts+1 >= r.limits.ScriptsBelow {
		return false
	}
	r.scripts++
	return true
}

// batchOf limits the number of messages that a client sends or requests at once.
func (r *run) batchOf(n int) int {
	if r.limits != nil && r.limits.Batch > 0 {
		n = min(n, r.limits.Batch)
	}
	r.batch = max(r.batch, n)
	return n
}

// mayStrike counts a crash or pause and reports whether it may happen.
func (r *run) mayStrike() bool {
	if r.limits != nil && r.strikes >= r.limits.Strikes {
		return false
	}
	if !r.tryEnterPart(faultPart, "all strikes") {
		return false
	}
	r.strikes++
	return true
}

// randomWait returns a random duration up to d. A shrunk run's choices are mostly 0, so choice 0
// gives the longest wait. Such a run then does little, and a loop that only waits cannot spin
// without advancing time.
func (r *run) randomWait(d time.Duration) time.Duration {
	p := d - r.w.Duration(0, d)
	if r.plan.Grid > 0 {
		p -= p % r.plan.Grid
	}
	return p
}
