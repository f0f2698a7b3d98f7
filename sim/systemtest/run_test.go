//go:build integration

package systemtest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing/synctest"
	"time"

	"narad/client"
	"narad/internal/metastore"
	"narad/server/conformance"
	"narad/sim/history"
	"narad/sim/traffic"
)

const (
	forever    = time.Duration(math.MaxInt64 / 4)
	visibility = 3 * time.Second
	partitions = 4

	deadLetterTopic = "torture-dead"
	queueTopic      = "sqs-queue"

	// healTimeout bounds every wait for something that must happen once the faults have healed. It
	// exceeds the planner's longest backoff.
	healTimeout = 10 * time.Minute
)

// run is the execution of one plan.
type run struct {
	plan      plan
	scratch   string // holds the metastores' files
	out       string // receives logs and histories
	log       *slog.Logger
	net       *network
	cert      certificate
	remote    *remoteCluster // nil without the feature
	traffic   *traffic.Traffic
	workers   *traffic.Workers                 // nil without the feature
	app       *application                     // nil without the feature
	accessKey atomic.Pointer[client.AccessKey] // of the root user; nil without the feature "sqs"
	processes sync.WaitGroup
	addresses atomic.Int64
	operating lock         // held by the operator, who does one thing at a time
	waiting   lock         // held during synctest.Wait
	era       atomic.Int64 // number of recoveries, each of which may roll metadata back
	loading   atomic.Bool  // the clients are running
	isSetUp   atomic.Bool
	gaveUp    atomic.Bool   // a wait has timed out
	loaded    time.Duration // when they started
	tally     history.Tally

	mu         sync.Mutex // guards the fields below
	single     bool       // nodes start without peers
	machines   []*machine // the members, as far as the operator knows
	named      int        // machines so far
	retired    []*machine // former members
	faults     []*fault
	tenures    []tenure
	stuckFrom  map[metastore.PartitionEpoch]time.Duration // by move, the earliest that it can be stuck
	destroyed  []destruction
	changes    []change
	unconsumed []unconsumed
	purged     []string // topics that had accepted stalePayload before
	children   []child
	failures   []failure
	waivers    map[string]int
	violations []string
}

// fault is something that has happened to a node or to partitions between two times.
type fault struct {
	Cause    string
	Node     string
	From, To time.Duration
	// Partitions is nil for a fault of a node, whose partitions are only determined at the end.
	Partitions []history.Partition

	peer string // the other end of a cut
	// skewed is the machine whose clock was set by By, and set back at the end.
	skewed string
	By     time.Duration
}

// tenure is a period in which an observer took a node for the owner of a partition.
type tenure struct {
	observer  *machine
	partition history.Partition
	owner     string
	from, to  time.Duration
}

// destruction records the files that a fault has damaged, with the content that it destroyed.
type destruction struct {
	cause string
	files []file
}

func newRun(p plan, scratch, out string, load traffic.Config) *run {
	return &run{
		plan: p, scratch: scratch, out: out, net: newNetwork(p.Latency), waivers: map[string]int{},
		cert: newCertificate(scratch), stuckFrom: map[metastore.PartitionEpoch]time.Duration{},
		operating: newLock(), waiting: newLock(), single: p.Nodes == 1 || p.has("grown"),
		traffic: traffic.New(load),
	}
}

// execute runs a plan in the current bubble, and returns the finished run.
func execute(p plan, scratch, out string) *run {
	load := traffic.Config{
		RetryBackoff: 100 * time.Millisecond, Backlog: 500, Poison: 8, Large: true,
		Batches: p.has("batches"), Bursts: p.has("bursts"), Volleys: true,
	}
	r := newRun(p, scratch, out, load)
	r.traffic.SetHeader(history.Header{Nodes: p.Nodes, CrashWindow: crashWindow, PowerLossWindow: powerLossWindow})
	for _, t := range r.trafficTopics() {
		r.traffic.SetTopic(t)
	}
	logs := must(os.Create(filepath.Join(out, "log.txt")))
	defer logs.Close()
	r.log = slog.New(slog.NewTextHandler(logs, &slog.HandlerOptions{
		ReplaceAttr: func(_ []string, a slog.Attr) slog.Attr {
			if a.Key == slog.TimeKey {
				a.Value = slog.DurationValue(r.now())
			}
			return a
		},
	}))
	switch {
	case !r.setUp():
	case p.has("application"):
		r.runApplication()
	default:
		finishBackups := r.injectFaults()
		isSettled := r.await("the cluster to settle", healTimeout, r.settled) && r.awaitThreeCopies()
		finishBackups()
		if isSettled {
			r.drain()
			r.stopWorkers()
			r.checkRemote()
			r.checkStored()
			r.checkReclaimed()
			r.checkHistory()
			r.checkFailures()
			r.checkMetadata()
			r.checkCounters()
			r.awaitNoDelays()
			r.checkConformance()
		}
	}
	r.stopWorkers()
	r.save("history.txt", r.writeFaults)
	r.save("history.jsonl", func(w io.Writer) { check(r.traffic.History().Write(w)) })
	var stops sync.WaitGroup
	for _, m := range r.members() {
		stops.Go(func() {
			defer m.control.hold()()
			r.terminate(m)
			r.inspect(m)
		})
	}
	stops.Wait()
	r.stopRemote()
	r.processes.Wait()
	time.Sleep(2 * time.Minute) // lets timeouts expire; any goroutine that is left has leaked
	return r
}

// trafficTopics returns the topics of the traffic as they are created, in that order.
func (r *run) trafficTopics() (all []traffic.Topic) {
	if r.plan.has("tracked") {
		dead := r.plainTopic(deadLetterTopic)
		dead.Kind, dead.Producers, dead.Consumers = history.Tracked, 0, 1
		all = append(all, dead)
	}
	first := r.plainTopic(parent)
	if r.startsTracked() {
		first = first.WithRetries(deadLetterTopic)
	}
	all = append(all, first, r.plainTopic("torture-1"))
	if r.plan.has("sqs") {
		queue := r.plainTopic(queueTopic)
		queue.Kind, queue.SQS = history.DurableLeases, true
		all = append(all, queue)
	}
	return all
}

// plainTopic has two consumers, so that a handle can be overtaken.
func (r *run) plainTopic(name string) traffic.Topic {
	t := traffic.Topic{Producers: 1, Consumers: 2, PerSecond: 2.5}
	t.Name, t.Kind, t.Partitions, t.Visibility, t.Replicas = name, history.Plain, partitions, visibility, 1
	if r.replicated(name) {
		t.Replicas = 3
	}
	return t
}

func (r *run) setUp() bool {
	for range r.plan.Nodes {
		r.addMachine()
	}
	all := r.machines
	if r.single {
		r.machines = all[:1]
	}
	var embedded *metastore.State
	if r.plan.has("imported") {
		embedded = r.embed(all[0])
	}
	for _, m := range r.machines {
		r.start(m)
	}
	if !r.await("the first start", time.Minute, r.settled) {
		return false
	}
	if embedded != nil {
		r.checkImported(embedded)
	}
	for _, t := range r.trafficTopics() {
		spec := t.Spec()
		spec.DeleteAcked = r.plan.has("delete-acked")
		if t.DeadLetterTopic != "" && r.plan.has("limits") { // too loose to delay the traffic, which is timed
			spec.Limits = client.Limits{Rate: "3000/s", KeyConcurrency: 100, KeyRate: "1000/s"}
		}
		if !t.SQS {
			r.create(spec)
		}
	}
	for _, spec := range r.jobTopics() {
		r.create(spec)
	}
	r.create(client.TopicSpec{Name: probeTopic})
	r.create(client.TopicSpec{Name: emptyTopic})
	r.setUpSQS()
	r.setUpStored()
	r.setUpRemote()
	if r.plan.has("grown") {
		r.terminate(all[0])
		r.mu.Lock()
		r.single, r.machines = false, all
		r.mu.Unlock()
		for _, m := range all {
			defer r.end(r.begin("join", m))
			r.start(m)
		}
	}
	return r.await("the cluster to be ready", time.Minute, r.healthy) && r.awaitThreeCopies()
}

func (r *run) create(spec client.TopicSpec) {
	if _, err := r.any().client.CreateTopic(context.Background(), r.withCopies(spec)); err != nil {
		r.violation("cannot create %s before any fault: %v", spec.Name, err)
	}
}

func (r *run) injectFaults() (finishBackups func()) {
	var clients, steps sync.WaitGroup
	r.loaded = r.now()
	r.isSetUp.Store(true)
	r.loading.Store(true)
	finishBackups = r.startBackups()
	clients.Go(r.monitor)
	r.startMetadata(&clients)
	r.startStored(&clients)
	clients.Go(r.operateRemote)
	clients.Go(r.operateTracked)
	if r.plan.has("workers") {
		r.workers = r.traffic.StartWorkers(visibility, r.connectWorker)
		defer r.workers.Finish()
	}
	check(r.traffic.Load(func() error {
		for _, s := range r.plan.Steps {
			steps.Go(func() { r.perform(s) })
		}
		steps.Wait()
		time.Sleep(3 * time.Second)
		r.loading.Store(false)
		return nil
	}))
	clients.Wait()
	r.note("the faults are over")
	return finishBackups
}

// drain consumes until the nodes report that nothing is left.
func (r *run) drain() {
	_ = r.traffic.Drain(func() error { // await has reported any error
		drained := r.await("an empty queue", healTimeout, func() error {
			err := r.isDrained()
			hasLetters := r.plan.has("tracked") || r.plan.has("workers")
			if err == nil && hasLetters {
				// A dead letter may have been between two topics.
				err = r.isDrained()
			}
			return err
		})
		if !drained {
			return errors.New("messages are left")
		}
		time.Sleep(visibility) // a history's drain outlasts a lease
		return nil
	})
}

func (r *run) isDrained() error {
	err := r.settled()
	for _, topic := range r.topics() {
		err = errors.Join(err, r.any().isEmpty(topic))
	}
	return err
}

func (p *process) isEmpty(topic string) error {
	t, err := p.client.Topic(context.Background(), topic)
	for _, s := range t.PartitionStats {
		if s.Backlog == nil || s.Waiting+int64(s.Leased)+s.Spilled > 0 || t.Tracked && s.FirstUnconsumed < s.HighWatermark {
			return fmt.Errorf("%s has messages: %+v %+v", topic, s, s.Backlog)
		}
	}
	return err
}

// checkHistory declares the faults, and judges what the traffic and the workers have seen.
func (r *run) checkHistory() {
	isUnknown := func(p history.Partition) bool { return !slices.Contains(r.traffic.Topics(), p.Topic) }
	for _, f := range r.declaredFaults() {
		f.Partitions = slices.DeleteFunc(f.Partitions, isUnknown)
		r.traffic.Declare(f)
	}
	r.checkJobs()
	verdict := r.traffic.Check()
	r.tally = verdict.Tally
	for i, v := range verdict.Violations {
		if i > 0 || len(v.Calls) == 0 {
			r.violation("%v", v)
			continue
		}
		r.violation("%v\n%s%s", v, v.Story(), v.Hint)
		r.save("message.html", func(w io.Writer) { check(v.Draw(w)) })
	}
	if verdict.Undecided > 0 {
		r.violation("porcupine could not decide %d histories", verdict.Undecided)
	}
	if r.traffic.Counts().Accepted == 0 {
		r.violation("no message was accepted")
	}
}

// checkConformance runs some of the HTTP API's test cases against the cluster that the faults left.
func (r *run) checkConformance() {
	if !r.plan.has("conformance") {
		return
	}
	cases, rng := must(conformance.Load(os.DirFS("../../server/conformance/testdata"))), r.rng(1)
	for _, i := range rng.Perm(len(cases))[:5] {
		p := r.any()
		target := conformance.Target{URL: p.url, Client: p.http, Cluster: r.plan.Nodes > 1, Features: []string{"open"}}
		if r.plan.has("users") {
			target.User, target.Password, target.Features = "admin", rootPassword, []string{"secured"}
		}
		err := conformance.Run(context.Background(), target, cases[i])
		if err != nil && !errors.Is(err, conformance.ErrSkipped) {
			r.violation("conformance: %v", err)
		}
	}
}

func (r *run) rng(stream uint64) *rand.Rand { return rand.New(rand.NewPCG(r.plan.Seed, 1<<32+stream)) }

func (r *run) now() time.Duration { return r.traffic.Now() }

// quiesce waits until every goroutine is blocked, so that no file is being written.
func (r *run) quiesce() {
	defer r.waiting.hold()()
	synctest.Wait()
}

func (r *run) note(format string, args ...any) {
	r.log.Info(fmt.Sprintf(format, args...), "at", "plan")
}

func (r *run) violation(format string, args ...any) {
	text := fmt.Sprintf(format, args...)
	r.note("VIOLATION: %s", text)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.violations = append(r.violations, fmt.Sprintf("%v: %s", r.now().Round(time.Millisecond), text))
}

// waive counts an anomaly and reports true, provided that it has a cause.
func (r *run) waive(anomaly, cause string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if cause != "" {
		r.waivers[anomaly+": "+cause]++
	}
	return cause != ""
}

// await polls until done returns nil, and reports a violation if it does not. After one such
// violation the run no longer waits for anything.
func (r *run) await(what string, timeout time.Duration, done func() error) bool {
	for deadline := r.now() + timeout; !r.gaveUp.Load(); time.Sleep(time.Second) {
		err := done()
		if err == nil {
			return true
		}
		if r.now() > deadline {
			r.gaveUp.Store(true)
			r.violation("waited %v for %s: %v", timeout, what, err)
		}
	}
	return false
}

func (r *run) addMachine() *machine {
	r.mu.Lock()
	defer r.mu.Unlock()
	m := r.newMachine(string(rune('a' + r.named)))
	r.named, r.machines = r.named+1, append(r.machines, m)
	return m
}

func (r *run) members() []*machine {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.machines)
}

// latest returns the latest process of each member, which may have ended.
func (r *run) latest() (all []*process) {
	for _, m := range r.members() {
		if p := m.process.Load(); p != nil {
			all = append(all, p)
		}
	}
	return all
}

func (r *run) any() *process {
	all := r.latest()
	return all[rand.IntN(len(all))]
}

func (r *run) publish() {
	var nodes []traffic.Node
	for _, p := range r.latest() {
		node := traffic.Node{Name: p.name, Client: p.client}
		if key := r.accessKey.Load(); key != nil {
			node.Queue = queue{r, p, p.sdk(*key)}
		}
		nodes = append(nodes, node)
	}
	r.traffic.SetNodes(nodes...)
}

// begin records the start of a fault on a machine.
func (r *run) begin(cause string, m *machine) *fault {
	r.note("%s: %s", m.name, cause)
	r.mu.Lock()
	defer r.mu.Unlock()
	f := &fault{Cause: cause, Node: m.name, From: r.now(), To: forever}
	r.faults = append(r.faults, f)
	return f
}

func (r *run) end(f *fault) {
	r.note("%s: %s is over", f.Node, f.Cause)
	r.mu.Lock()
	defer r.mu.Unlock()
	f.To = r.now()
}

// during returns the faults that overlap an interval.
func (r *run) during(from, to time.Duration) (faults []fault) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, f := range r.faults {
		if f.To >= from && f.From <= to {
			faults = append(faults, *f)
		}
	}
	return faults
}

// badDisk lists the faults that make file operations fail.
var badDisk = []string{"full-disk", "disk-errors"}

// cause returns one of the given causes if it has affected the node since a time, or "". The node
// "" is any node.
func (r *run) cause(node string, since time.Duration, causes []string) string {
	return causeAmong(r.during(since, r.now()), node, causes)
}

func causeAmong(faults []fault, node string, causes []string) string {
	for _, f := range faults {
		if (node == "" || f.Node == node) && slices.Contains(causes, f.Cause) {
			return f.Cause
		}
	}
	return ""
}

// declaredFaults returns what the history is told of the faults, each limited to the partitions and
// the messages that it can have touched.
func (r *run) declaredFaults() (all []history.Fault) {
	faults := r.during(0, forever)
	for _, f := range faults {
		kind, hit := historyKinds[f.Cause], f.Partitions
		if hit == nil { // all effects on the replicated ones need a failover, or a handover
			owned := r.ownedBy(f.Node, f.From, f.To)
			hit = r.withReplicas(owned, false)
			if led := r.withReplicas(owned, true); f.Cause == "stop" && len(led) > 0 {
				all = append(all, r.declare(f, history.Move, led))
			}
		}
		switch {
		case f.Cause == "bit-rot" && !r.replicated(hit[0].Topic): // another copy repairs a replica
			kind = history.Corrupt
		case f.Cause == "clock-skew" && f.By != 0:
			all = append(all,
				history.Fault{Kind: history.Clock, Node: f.skewed, By: f.By, Start: f.From, End: f.From},
				history.Fault{Kind: history.Clock, Node: f.skewed, By: -f.By, Start: f.To, End: f.To})
		case kind == history.Crash:
			if isLeftUnsynced(f, faults) {
				all = append(all, r.declare(f, history.PowerLoss, hit))
			}
		}
		if kind != "" {
			all = append(all, r.declare(f, kind, hit))
		}
	}
	if r.plan.has("replicas") {
		all = append(all, r.failovers()...)
	}
	return all
}

// isLeftUnsynced reports whether the power fails before the successor of a crashed process need
// have synced what that has written. The crash then costs as much as a power loss.
func isLeftUnsynced(crash fault, faults []fault) bool {
	syncedBy := crash.To + powerLossWindow
	for _, f := range faults { // in the order in which they began
		if f.Node != crash.Node || f.To <= crash.From || f.From > syncedBy {
			continue
		}
		switch historyKinds[f.Cause] {
		case history.PowerLoss:
			if f.From > crash.From {
				return true
			}
		case history.Stall, history.Pause, history.Crash:
			syncedBy = max(syncedBy, f.To+powerLossWindow)
		}
	}
	return false
}

// declare returns f as a fault of the history that has hit only the given partitions.
func (r *run) declare(f fault, kind history.FaultKind, hit []history.Partition) history.Fault {
	d := history.Fault{Kind: kind, Node: f.Node, Start: f.From, End: f.To}
	d.Partitions = append([]history.Partition{}, hit...) // nil would stand for all
	if kind == history.LoseDisk || kind == history.Corrupt {
		d.Messages = map[string][]string{}
		for number, m := range r.traffic.Messages() {
			// The search is slow, and no other message can count as lost.
			if !m.MayBeAcked && r.destroyer(m.Payload) == f.Cause {
				d.Messages[m.Topic] = append(d.Messages[m.Topic], strconv.Itoa(number))
			}
		}
	}
	return d
}

// withReplicas returns those of the partitions that are replicated, or those that are not.
func (r *run) withReplicas(all []history.Partition, want bool) []history.Partition {
	return slices.DeleteFunc(slices.Clone(all), func(p history.Partition) bool { return r.replicated(p.Topic) != want })
}

// historyKinds says what the history is told of each cause. The others excuse nothing by
// themselves, although they may bring a restart or a move. A recovery counts as a lost disk, and not
// as a disaster, because it must lose no message that has three copies.
var historyKinds = map[string]history.FaultKind{
	"stop": history.Stop, "crash": history.Crash, "power-loss": history.PowerLoss,
	"stop with full-disk": history.Crash, "stop with disk-errors": history.Crash,
	"freeze":    history.Pause,
	"full-disk": history.Stall, "hung-disk": history.Stall, "disk-errors": history.Stall,
	"isolate": history.Cut, "cut-link": history.Cut, "new-address": history.Cut,
	"move": history.Move, "promotion": history.Promotion,
	"wipe": history.LoseDisk, "restore": history.LoseDisk, "resurrect": history.LoseDisk,
	"restored": history.LoseDisk, "recover": history.LoseDisk, "forget": history.LoseDisk,
}

func (r *run) ownedBy(node string, from, to time.Duration) (owned []history.Partition) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, topic := range r.topics() {
		for i := range partitions {
			at := history.Partition{Topic: topic, Index: i}
			if r.plan.Nodes == 1 || slices.ContainsFunc(r.tenures, func(t tenure) bool {
				return t.partition == at && t.owner == node && t.to >= from && t.from <= to
			}) {
				owned = append(owned, at)
			}
		}
	}
	return owned
}

func (r *run) destroy(cause string, files []file) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.destroyed = append(r.destroyed, destruction{cause, files})
}

// destroyer returns the fault that destroyed a stored copy of the payload, or "".
func (r *run) destroyer(payload string) string { return destroyerAmong(r.destroyed, payload) }

func destroyerAmong(destroyed []destruction, payload string) string {
	for _, d := range destroyed {
		if holds(d.files, payload) {
			return d.cause
		}
	}
	return ""
}

func holds(files []file, payload string) bool {
	return slices.ContainsFunc(files, func(f file) bool { return bytes.Contains(f.data, []byte(payload)) })
}

func (r *run) save(name string, write func(io.Writer)) {
	var b bytes.Buffer
	write(&b)
	check(os.WriteFile(filepath.Join(r.out, name), b.Bytes(), 0o600))
}

// writeFaults writes what history.jsonl lacks.
func (r *run) writeFaults(w io.Writer) {
	for _, f := range r.during(0, forever) {
		fmt.Fprintf(w, "%v..%v fault %s at %s, partitions %v\n", f.From, f.To, f.Cause, f.Node, f.Partitions)
	}
	for _, c := range r.changes {
		fmt.Fprintf(w, "%v..%v change %+v\n", c.call, c.ret, c)
	}
	for _, name := range slices.Sorted(maps.Keys(r.waivers)) {
		fmt.Fprintf(w, "waived %d times: %s\n", r.waivers[name], name)
	}
}
