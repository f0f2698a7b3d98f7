//go:build integration

package systemtest

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"narad/client"
)

// appKinds are the steps that only the application's runs have.
var appKinds = []kind{
	{"deploy", operator, (*run).deploy},
	{"rolling-restart", operator, (*run).rollingRestart},
	{"cut-worker", operator, (*run).cutWorker},
	{"kill-worker", operator, (*run).killWorker},
	{"dead-forwarder", operator, (*run).hangAndCrash},
	{"slow-survivors", operator, (*run).slowSurvivors},
	{"dead-letter-node", operator, (*run).stopDeadLetterNode},
}

var (
	routineSteps = []string{"deploy", "rolling-restart", "join", "decommission"}
	appFaults    = []string{"cut-worker", "kill-worker", "dead-forwarder", "slow-survivors", "dead-letter-node"}
)

// newAppPlan returns a plan for the application. Each step's time counts from the end of the last.
func newAppPlan(seed uint64, routine bool) plan {
	rng := rand.New(rand.NewPCG(seed, 61))
	p := plan{
		Seed: seed, Nodes: []int{3, 3, 3, 4}[rng.IntN(4)], Latency: time.Millisecond << rng.IntN(3),
		Features: []string{"application", "replicas", "sqs"},
	}
	for _, f := range []string{"users", "snapshots", "net-http", "quiet-queues"} {
		if rng.IntN(3) == 0 {
			p.Features = append(p.Features, f)
		}
	}
	if rand.New(rand.NewPCG(seed, 94)).IntN(2) == 0 {
		p.Features = append(p.Features, "actions") // see filterActions
	}
	if rand.New(rand.NewPCG(seed, 107)).IntN(2) == 0 {
		p.Features = append(p.Features, "outcomes") // see troubledService
	}
	p.drawBackups(2)
	p.Faults = []string{routineSteps[rng.IntN(len(routineSteps))]}
	if routine {
		p.Features, p.Faults = append(p.Features, "routine"), append(p.Faults, "rolling-restart")
	} else {
		for _, i := range rng.Perm(len(appFaults))[:2] {
			p.Faults = append(p.Faults, appFaults[i])
		}
	}
	for _, i := range rng.Perm(len(p.Faults)) {
		p.Steps = append(p.Steps, step{
			At:   time.Second + time.Duration(rng.Int64N(int64(2*time.Second))),
			For:  time.Duration(rng.Int64N(int64(time.Second << rng.IntN(4)))),
			Kind: p.Faults[i], Node: rng.IntN(60), Aim: []aim{atAny, atLeader}[rng.IntN(2)],
			Variant: 3 * rng.IntN(20), // in these variants, a join cuts no link
		})
	}
	return p
}

// deploy starts new workers, and stops the old ones gracefully.
func (r *run) deploy(step) {
	r.note("the workers are deployed")
	a := r.app
	old := []*pod{a.sheltered, a.exposed}
	a.sheltered, a.exposed = a.startWorkers(false), a.startWorkers(true)
	for _, p := range old {
		a.stopPod(p)
	}
}

// rollingRestart follows "Restart the nodes" in docs/operations/upgrade.md.
func (r *run) rollingRestart(s step) {
	for _, m := range shuffled(r.members()) {
		r.bounce(m, r.terminate, func() { time.Sleep(s.For) })
		r.awaitThreeCopies()
	}
}

// cutOff drops the packets between a pod and some nodes.
func (r *run) cutOff(p *pod, nodes []*machine) (heal func()) {
	cut := func(delta int) {
		for _, m := range nodes {
			r.net.cut(p.host.machine, m.name, delta)
		}
	}
	cut(1)
	return func() { cut(-1) }
}

// harm marks the exposed pod as the victim of a fault, and starts its successor.
func (a *application) harm() *pod {
	p := a.exposed
	a.note("%s fails", p.host.machine)
	a.record(func() {
		p.harmed = a.now()
		a.victims = append(a.victims, p)
	})
	a.exposed = a.startWorkers(true)
	return p
}

func (a *application) killPod(p *pod) {
	a.net.change(func() { p.host.dead, p.host.reset = true, true })
	close(p.killed)
	p.stop()
}

// cutWorker cuts a pod off in the middle of a job, until its successor has taken over.
func (r *run) cutWorker(step) {
	a := r.app
	r.await("a long job to run", time.Minute, func() error {
		if a.count(func(j *job, at *attempt) bool { return at.pod == a.exposed && at.to == forever }) == 0 {
			return fmt.Errorf("%s is idle", a.exposed.host.machine)
		}
		return nil
	})
	p := a.harm()
	a.record(func() { p.lingers = defaultWait })
	defer r.cutOff(p, r.members())()
	time.Sleep(defaultLease + 2*time.Second)
	a.killPod(p)
}

// killWorker kills a pod while it works off a backlog of short jobs.
func (r *run) killWorker(step) {
	const backlog = 240
	a := r.app
	var producers sync.WaitGroup
	defer producers.Wait()
	for i := range backlog {
		producers.Go(func() { a.produce(&job{workload: burstJobs, partition: i % appPartitions}, fmt.Sprint(i)) })
	}
	for deadline := r.now() + time.Minute; r.now() < deadline; time.Sleep(time.Millisecond) {
		if a.count(func(j *job, _ *attempt) bool { return j.workload == burstJobs }) > backlog/3 {
			a.reach(killedInBacklog)
			break
		}
	}
	a.killPod(a.harm())
}

// hangAndCrash freezes a node while polls are waiting at it, and then kills it. It never passes on
// what the other nodes have leased for those polls.
func (r *run) hangAndCrash(s step) {
	m := r.victim(s)
	p := m.process.Load()
	for i := range appPartitions {
		r.app.tasks.Go(func() { r.app.pollThrough(p, i) })
	}
	time.Sleep(100 * time.Millisecond)
	h := p.host
	defer r.end(r.begin("freeze", m))
	r.net.change(func() { h.frozen.Store(true) })
	time.Sleep(time.Second + s.For/4)
	r.bounce(m, r.sigkill, func() { r.net.thaw(h) })
	r.awaitMember(m)
}

// pollThrough makes a long poll for one partition, which a node forwards to the owner as it is. It
// leaves any job that it gets to the workers.
func (a *application) pollThrough(p *process, partition int) {
	ctx, topic := context.Background(), keyedJobs.topic
	m, err := p.client.Consume(ctx, topic, client.ConsumeOptions{Partition: &partition, Wait: 10 * time.Second})
	if err != nil {
		return
	}
	if err := a.producer.client.Release(ctx, topic, m.Handle); err != nil {
		a.noteError(keyedJobs, a.producer, err)
	}
}

// slowSurvivors stops a node, and then delays the others' responses to the producer a few times.
func (r *run) slowSurvivors(s step) {
	m := r.victim(s)
	others := slices.DeleteFunc(r.members(), func(o *machine) bool { return o == m })
	r.bounce(m, r.terminate, func() {
		defer r.end(r.begin("slow-survivors", m))
		for range 2 {
			time.Sleep(time.Second)
			heal := r.cutOff(r.app.producer, others)
			time.Sleep(1500 * time.Millisecond)
			heal()
		}
	})
}

// stopDeadLetterNode checks that a key goes on while the node for its dead letters is stopped.
func (r *run) stopDeadLetterNode(step) {
	a := r.app
	r.await("the moves to end", healTimeout, r.settled)
	source := must(a.producer.client.Topic(context.Background(), doomedJobs.topic)).PartitionStats
	letters := must(a.producer.client.Topic(context.Background(), deadLetters)).PartitionStats
	for _, m := range r.members() {
		for i := range source {
			if letters[i].Owner == m.name && source[i].Owner != m.name {
				r.bounce(m, r.terminate, func() { a.checkKeyOutlivesPoison(i) })
				return
			}
		}
	}
	a.checkKeyOutlivesPoison(0) // every partition is on the same node as its dead letters
}

func (a *application) checkKeyOutlivesPoison(partition int) {
	next := &job{workload: doomedJobs, partition: partition}
	a.produce(&job{workload: doomedJobs, partition: partition, poison: true}, "doomed")
	a.produce(next, "doomed")
	time.Sleep(deadLetterTime)
	if a.count(func(j *job, _ *attempt) bool { return j == next }) == 0 {
		a.broken(contained, "%v waits behind a dead letter", next)
	}
}
