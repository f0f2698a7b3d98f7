package scenario

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"narad/engine"
)

// Generate returns the text of a short random scenario, which depends only on the seed.
//
// The other profiles keep a node busy, and busy nodes repair many mistakes before a fault can show
// them: the next write syncs what the last one forgot. A generated scenario has a few messages, a
// few faults, and silence in which each timeout can run out. It has no expect lines, so only the
// checkers judge it.
func Generate(seed uint64) string {
	g := &generator{Rand: rand.New(rand.NewPCG(seed, 0)), produces: map[string]string{}}
	g.requests, g.faults = g.someOf(requestDraws), g.someOf(faultDraws)
	g.settings()
	g.topics()
	for range 1 + g.IntN(3) {
		g.episode()
	}
	if g.percent(50) {
		g.consume()
	}
	return strings.Join(g.lines, "\n") + "\n"
}

// The topics of a generated scenario.
const (
	mainTopic  = "jobs"
	deadTopic  = "dead"
	childTopic = "copy"
)

// generator draws one scenario. It does not run the steps, so what it knows about the messages is a
// guess. A wrong one only wastes a step.
type generator struct {
	*rand.Rand
	lines            []string
	requests, faults []draw

	nodes         int
	spec          engine.TopicSpec // of mainTopic
	creation      string           // its line
	readable      []string         // the topics that can be consumed
	remote        bool             // childTopic is in another cluster
	handsOn       bool             // mainTopic is fanout-only at times
	keyed         bool             // mainTopic has settings for keys
	timeouts      []time.Duration  // those that the scenario has set itself
	sent          int
	waiting, held []string          // messages
	produces      map[string]string // the flags of each message
}

// draw is a way to add a step. It adds none if the scenario does not allow the step.
type draw struct {
	weight int
	add    func(*generator)
}

var requestDraws = []draw{
	{6, (*generator).produce},
	{1, (*generator).produceAgain},
	{6, (*generator).consume},
	{6, func(g *generator) { g.settle("ack") }},
	{3, func(g *generator) { g.settle("nack") }},
	{1, func(g *generator) { g.settle("release") }},
	{2, func(g *generator) { g.settle("reject") }},
	{2, func(g *generator) { g.settle("extend") }},
	{1, (*generator).drain},
	{1, (*generator).redrive},
	{1, (*generator).grow},
	{1, (*generator).limit},
	{1, (*generator).empty},
	{2, (*generator).move},
	{1, (*generator).attachChild},
	{8, (*generator).changeFanout},
}

// someOf makes a random half of the draws rare. A bug that needs the same few words several times
// is then likely in some scenarios, instead of unlikely in all (Groce et al., "Swarm Testing").
func (g *generator) someOf(draws []draw) []draw {
	draws = slices.Clone(draws)
	for i := range draws {
		draws[i].weight *= oneOf(g, 1, 8)
	}
	return draws
}

// addOneOf adds one step.
func (g *generator) addOneOf(draws []draw) {
	total := 0
	for _, d := range draws {
		total += d.weight
	}
	for before := len(g.lines); len(g.lines) == before; {
		i, roll := 0, g.IntN(total)
		for ; roll >= draws[i].weight; i++ {
			roll -= draws[i].weight
		}
		draws[i].add(g)
	}
}

func oneOf[T any](g *generator, values ...T) T { return values[g.IntN(len(values))] }

func (g *generator) percent(chance int) bool { return g.IntN(100) < chance }

// maybe returns the words with the given chance in percent, and otherwise "".
func (g *generator) maybe(chance int, words ...any) string { return when(g.percent(chance), words...) }

func when(condition bool, words ...any) string {
	if !condition {
		return ""
	}
	return strings.Join(strings.Fields(fmt.Sprintln(words...)), " ")
}

func (g *generator) line(words ...any) { g.lines = append(g.lines, when(true, words...)) }

// has reports whether some line begins with a word.
func (g *generator) has(word string) bool {
	return slices.ContainsFunc(g.lines, func(line string) bool { return strings.HasPrefix(line, word) })
}

// timeout returns one of the values, which later sleeps may aim at.
func (g *generator) timeout(values ...time.Duration) time.Duration {
	d := oneOf(g, values...)
	g.timeouts = append(g.timeouts, d)
	return d
}

func (g *generator) settings() {
	if g.nodes = oneOf(g, 1, 1, 1, 1, 1, 1, 1, 3, 3, 3, 3, 3, 3, 3, 4); g.nodes > 1 {
		g.line("nodes", g.nodes)
	}
	flags := when(true,
		g.maybe(15, "--commit-interval", oneOf(g, "100ms", "3s")),
		g.maybe(5, "--tick-interval 50ms"),
		g.maybe(20, "--idle-after", oneOf(g, "2s", "10s")),
		g.maybe(30, "--segment-bytes 4096"),
		g.maybe(30, "--wal-segment-bytes", oneOf(g, 4096, 65536)),
		g.maybe(15, "--frame-bytes", oneOf(g, 64, 1500)),
		g.maybe(30, "--wal-prealloc=false"),
		g.maybe(20, "--ledger-entries 8"),
		g.maybe(10, "--zstd"),
		g.maybe(15, "--scrub-interval", oneOf(g, "2s", "20s")))
	if flags != "" {
		g.line("storage", flags)
	}
}

func (g *generator) topics() {
	s := &g.spec
	s.Partitions, s.Replicas = oneOf(g, 1, 1, 1, 2, 3), 1
	if g.nodes > 1 && g.percent(50) {
		s.Replicas = 3
	}
	copies := when(s.Replicas > 1, "--replicas 3")
	kind := oneOf(g, "", "--tracked", "--durable-leases", "--ordered")
	s.Tracked, s.Ordered = kind != "", kind == "--ordered"
	g.handsOn = s.Tracked && g.percent(12)
	g.readable = []string{mainTopic}
	if s.Tracked && g.percent(35) {
		s.DeadLetterTopic = deadTopic
		g.readable = append(g.readable, deadTopic)
		g.line("topic", deadTopic, "--tracked", copies)
	}

	leases := []time.Duration{2 * time.Second, 5 * time.Second, 15 * time.Second, 30 * time.Second}
	if s.Replicas == 1 { // without heartbeats, long waits are cheap
		leases = append(leases, 30*time.Second, time.Minute)
	}
	limits := ""
	if s.Tracked && g.percent(20) { // they would make a plain topic tracked
		limits = g.limits()
	}
	g.line("topic", mainTopic, copies, kind,
		when(s.Partitions > 1, "--partitions", s.Partitions),
		"--visibility", g.timeout(leases...),
		when(s.DeadLetterTopic != "", "--dead-letter", deadTopic, "--max-deliveries", 1+g.IntN(3)),
		when(s.Tracked,
			g.maybe(30, "--backoff", oneOf(g, "100ms", "3s", "1s,10s")),
			g.maybe(5, oneOf(g, "--dedup-window 5s", "--dedup-records 2"))),
		g.maybe(10, "--max-in-flight", 1+g.IntN(3)),
		g.maybe(10, "--max-acked-ahead", 1+g.IntN(3)),
		g.maybe(20, "--delete-acked"),
		when(g.handsOn, g.maybe(70, "--fanout-only")),
		limits,
		g.maybe(10, "--retention 61m", when(s.Tracked, g.maybe(30, "--expire"))))
	g.creation = g.lines[len(g.lines)-1]

	if g.percent(10) || g.handsOn && g.percent(70) {
		g.attachChild()
	}
}

func (g *generator) attachChild() {
	s := &g.spec
	copies := when(s.Replicas > 1, "--replicas 3")
	switch {
	case g.has("topic " + childTopic):
	case g.nodes > 1 && g.percent(25):
		g.remote = true
		g.line("topic", childTopic, "--parent", mainTopic, "--remote")
	default:
		g.readable = append(g.readable, childTopic)
		g.line("topic", childTopic, "--parent", mainTopic, copies, when(s.Tracked, "--tracked"),
			g.maybe(30, "--delay 3s"))
	}
}

// changeFanout turns the setting on or off, or lets the child come, lag or go.
func (g *generator) changeFanout() {
	switch {
	case !g.handsOn:
	case g.percent(30):
		g.request("fanout-only", mainTopic, g.maybe(40, "--off"))
	case !g.has("topic " + childTopic):
		g.attachChild()
	case g.remote:
	case g.percent(80):
		g.request(oneOf(g, "pause-child", "pause-child", "resume-child", "detach"), childTopic)
	default:
		i := slices.IndexFunc(g.lines, func(line string) bool { return strings.HasPrefix(line, "topic "+childTopic) })
		g.line("delete", childTopic)
		g.line(g.lines[i])
	}
}

// episode adds some requests, a fault or two, more requests, and usually the recovery.
func (g *generator) episode() {
	g.traffic()
	first := len(g.lines)
	for range oneOf(g, 1, 1, 2) {
		g.addOneOf(g.faults)
	}
	faults := strings.Join(g.lines[first:], "\n")
	// Most faults do nothing to an idle node, and most aims miss, so often take a message some or
	// all of its way.
	life := []func(){g.produce, g.consume, func() { g.settle("ack") }}
	for _, step := range life[:oneOf(g, 0, 0, 1, 1, 2, 3)] {
		step()
	}
	g.traffic()
	if g.percent(85) {
		g.recoverFrom(faults)
	}
	// What a fault has left only in memory is lost only by a later one.
	if g.percent(40) {
		g.line(oneOf(g, "power-loss", "power-loss", "crash", "stop"), when(g.nodes > 1, "all"))
		g.line("restart")
		g.maybeSleep()
	}
}

// traffic adds a few requests.
func (g *generator) traffic() {
	for range g.IntN(4) {
		switch {
		case len(g.waiting)+len(g.held) == 0:
			g.produce()
		case len(g.held) == 0 && g.percent(50):
			g.consume()
		default:
			g.addOneOf(g.requests)
		}
	}
	g.maybeSleep()
}

// engineTimeouts are the periods at which a node does something by itself. The long ones are listed
// less often, because even idle time takes CPU to simulate.
var engineTimeouts = []time.Duration{
	5 * time.Millisecond,     // a sync
	100 * time.Millisecond,   // the committer's tick
	time.Second, time.Second, // its interval, a ledger's sweep, an election
	2 * time.Second,                  // the budget of a forwarded call
	3 * time.Second, 3 * time.Second, // rerouting and spilling; a replica's sync
	5 * time.Second, 5 * time.Second, // heartbeats, proposals, stalled disks, sealing a segment
	10 * time.Second, 10 * time.Second, // an offer, an idle token
	30 * time.Second, // a member's death; the rewrite of consumer.offset
}

// nearTimeout returns a time just short of a timeout, just past it, or twice as long.
func (g *generator) nearTimeout() time.Duration {
	d := oneOf(g, slices.Concat(engineTimeouts, g.timeouts)...)
	return d * oneOf[time.Duration](g, 9, 10, 11, 11, 20) / 10
}

func (g *generator) maybeSleep() {
	switch {
	case g.nodes == 1 && g.percent(1): // the window of IDs, an idle partition, the retention
		g.line("sleep", oneOf(g, "11m", "31m", "65m"))
	case g.spec.Replicas == 1 && g.percent(2): // a move gives up on its source
		g.line("sleep 160s")
	case g.percent(65):
		g.line("sleep", g.nearTimeout())
	}
}

// request adds a request.
func (g *generator) request(words ...any) {
	g.line(when(true, words...), when(g.nodes > 1, g.maybe(25, "--via", g.node())), g.maybe(8, "&"))
}

func (g *generator) produce() {
	s := &g.spec
	flags := when(true,
		when(s.Ordered || g.keyed || g.percent(20), "--key", oneOf(g, "k", "k", "l")),
		when(!s.Ordered && s.Partitions > 1, g.maybe(50, "--partition 0")),
		when(s.Tracked && !s.Ordered, g.maybe(20, "--delay", oneOf(g, "1s", "5s", "15s"))),
		when(s.Tracked, g.maybe(30, "--with-id")),
		g.maybe(30, "--size", oneOf(g, 600, 3000, 3000, 70_000)))
	var names []string
	for range oneOf(g, 1, 1, 2, 3, 5, 12) {
		g.sent++
		name := fmt.Sprint("m", g.sent)
		names, g.produces[name] = append(names, name), flags
	}
	g.waiting = append(g.waiting, names...)
	g.request("produce", mainTopic, listOf(names), flags, g.maybe(10, "--timeout", oneOf(g, "2ms", "1s")))
}

// listOf lists messages, with ranges where it can.
func listOf(names []string) string {
	list := make([]Delivery, len(names))
	for i, name := range names {
		list[i].Name = name
	}
	return abbreviate(list)
}

func (g *generator) produceAgain() {
	name := oneOf(g, slices.Sorted(maps.Keys(g.produces))...)
	g.request("produce", mainTopic, name, g.produces[name])
}

func (g *generator) consume() {
	count := max(oneOf(g, 1, len(g.waiting), len(g.waiting)), 1)
	g.request("consume", mainTopic, when(count > 1, count),
		g.maybe(70, "--wait", oneOf(g, "100ms", "1s")), g.maybe(10, "--partition 0"), g.leaseLength())
	if g.spec.Ordered {
		count = 1
	}
	count = min(count, len(g.waiting))
	g.held, g.waiting = append(g.held, g.waiting[:count]...), g.waiting[count:]
}

func (g *generator) leaseLength() string {
	if !g.spec.Tracked || g.percent(75) {
		return ""
	}
	return when(true, "--visibility", g.timeout(time.Second, 5*time.Second, 20*time.Second))
}

// settle acts on some of the held messages. A few stay held, to be settled twice.
func (g *generator) settle(word string) {
	if len(g.held) == 0 || word == "reject" && g.spec.DeadLetterTopic == "" {
		return
	}
	from := oneOf(g, 0, g.IntN(len(g.held)))
	to := oneOf(g, from+1, min(from+12, len(g.held)))
	names, flags := g.held[from:to], ""
	switch word {
	case "nack", "release":
		flags = when(g.spec.Tracked, g.maybe(40, "--delay", oneOf(g, "1s", "5s", "15s")))
		g.waiting = slices.Concat(names, g.waiting)
	case "extend":
		flags = g.leaseLength()
	}
	g.request(word, listOf(names), flags,
		g.maybe(10, "--delivery 1"), when(len(g.readable) > 1, "--topic", mainTopic))
	if word != "extend" && g.percent(90) {
		g.held = slices.Delete(g.held, from, to)
	}
}

func (g *generator) drain() {
	topic := oneOf(g, g.readable...)
	if g.line("drain", topic, "--wait 1s"); topic == mainTopic {
		g.waiting = nil
	}
}

func (g *generator) redrive() {
	if g.spec.DeadLetterTopic != "" {
		g.request("redrive", deadTopic)
	}
}

// grow may fail, so no later step names the new partitions.
func (g *generator) grow() {
	if !g.spec.Ordered && !g.has("grow") {
		g.request("grow", mainTopic, g.spec.Partitions+1)
	}
}

func (g *generator) limit() {
	g.request("limit", mainTopic, oneOf(g, g.limits(), g.limits(), "--max-size 100", "--max-size 5000"))
}

// limits returns flags for some limits.
func (g *generator) limits() string {
	concurrency := when(true, "--concurrency", oneOf(g, 1, g.spec.Partitions+1))
	rate := when(true, "--rate", oneOf(g, "1/s", "10/s", "20/m", "none"), g.maybe(30, "--burst 5s"))
	if g.spec.Tracked && !g.spec.Ordered && g.percent(60) {
		g.keyed = true
		return oneOf(g, "--fair", "--key-concurrency 1", "--key-rate 1/s", "--weights k=3", "--fair "+rate)
	}
	return oneOf(g, concurrency, rate, concurrency+" "+rate)
}

func (g *generator) empty() {
	g.waiting = nil
	if g.percent(50) {
		g.request("purge", mainTopic)
	} else {
		g.line("delete", mainTopic)
		g.line(g.creation)
	}
}

func (g *generator) move() {
	if g.nodes > 1 && g.spec.Replicas == 1 {
		partition := g.IntN(g.spec.Partitions)
		g.line("move", mainTopic, fmt.Sprintf("other:%s/%d", mainTopic, partition), "--partition", partition)
		if g.percent(20) {
			g.request("abort-move", mainTopic, "--partition", partition)
		}
	}
}
