package scenario

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"narad/sim/point"
)

var faultDraws = []draw{
	{6, func(g *generator) { g.fault("crash", g.victims()) }},
	{8, func(g *generator) { g.fault("power-loss", g.victims(), g.maybe(20, "--torn")) }},
	{2, func(g *generator) { g.fault("stop", g.victims()) }},
	{2, func(g *generator) { g.clusterFault("lose-disk", g.node()) }},
	{14, (*generator).failDisk},
	{2, func(g *generator) { g.fault("fill-disk", g.victims(), g.maybe(30, "--leave 500000")) }},
	{2, func(g *generator) { g.fault("slow-disk", g.victims(), oneOf(g, "200ms", "2s", "6s")) }},
	{4, (*generator).cut},
	{3, func(g *generator) { g.fault("pause", g.victims(), g.nearTimeout()) }},
	{1, func(g *generator) { g.fault("skew", g.victims(), oneOf(g, "+10s", "-10s", "+2h", "-1m")) }},
	{1, func(g *generator) { g.fault("hang-disk", g.victims(), g.nearTimeout()) }},
	{1, func(g *generator) { g.clusterFault("split", g.node(), g.node()) }},
	{1, func(g *generator) { g.clusterFault("disconnect", g.victims()) }},
	{1, func(g *generator) { g.clusterFault("lag", g.node()) }},
	{1, func(g *generator) { g.clusterFault("depose") }},
	{1, func(g *generator) { g.clusterFault("revert-metadata", g.node()) }},
	{1, func(g *generator) {
		g.clusterFault("slow-network", g.victims(), oneOf(g, "100ms", "2s"), g.maybe(30, "--flaky"))
	}},
	{5, (*generator).damage},
	{3, (*generator).changeMembers},
}

// node names one node.
func (g *generator) node() string {
	named := fmt.Sprint("n", 1+g.IntN(g.nodes))
	return oneOf(g, "owner:"+mainTopic, "owner:"+mainTopic, "other:"+mainTopic, "leader", named)
}

// victims names the nodes of a fault. One copy can hide another's mistake, so it is often all.
func (g *generator) victims() string {
	return when(g.nodes > 1, oneOf(g, g.node(), g.node(), g.node()+" "+g.node(), "all", "all"))
}

// fault adds a fault, and aims half of them.
func (g *generator) fault(words ...any) { g.line(when(true, words...), g.maybe(50, g.aim())) }

func (g *generator) clusterFault(words ...any) {
	if g.nodes > 1 {
		g.fault(words...)
	}
}

// within keeps an aim that misses from costing a minute.
func (g *generator) within() string { return "--within " + oneOf(g, "5s", "5s", "5s", "5s", "35s") }

func (g *generator) aim() string {
	op, file := g.fileCall()
	return when(true, g.within(), oneOf(g,
		when(true, oneOf(g, "at", "before"), g.nth(), op, "of", file),
		when(true, "at", g.nth(), fmt.Sprintf("%q", g.point())),
		when(true, "at", fmt.Sprint(4+g.IntN(17), "th"), oneOf(g, "point", "operation"))))
}

func (g *generator) nth() string { return oneOf(g, "", "", "", "2nd", "3rd") }

// point returns a point in a part of the node that the scenario uses.
func (g *generator) point() string {
	unused := map[string]bool{
		"cluster": g.nodes == 1, "consume": g.nodes == 1, "metastore": g.nodes > 1,
		"move":   g.nodes == 1 || g.spec.Replicas > 1,
		"group":  g.spec.Replicas == 1,
		"fanout": !g.remote && !slices.Contains(g.readable, childTopic),
	}
	return oneOf(g, slices.DeleteFunc(point.Names(), func(name string) bool {
		part, _, _ := strings.Cut(name, ":")
		return unused[part]
	})...)
}

// file returns a pattern of files.
func (g *generator) file() string {
	files := []string{"*.wal", "*.log", "*.log", "bounds", "consumer.*", "checkpoint", mainTopic}
	if g.spec.Tracked {
		files = append(files, "ledger*", "ledger*")
	}
	if g.nodes == 1 {
		files = append(files, "metastore")
	} else if g.spec.Replicas > 1 {
		files = append(files, "groups")
	}
	return oneOf(g, files...)
}

// fileCall returns an operation and a pattern of files.
func (g *generator) fileCall() (op, file string) {
	if g.percent(20) { // these are rare, so any file of the topic will do
		return oneOf(g, "syncdir", "create", "rename", "remove", "resize", "read", "open"), mainTopic
	}
	return oneOf(g, "sync", "sync", "write", "operation"), g.file()
}

func (g *generator) failDisk() {
	op, file := g.fileCall()
	kind := ""
	switch op {
	case "sync":
		kind = g.maybe(60, "--error", oneOf(g, "sync-lost", "fsyncgate"))
	case "write":
		kind = g.maybe(60, "--error", oneOf(g, "enospc", "short-write"))
	}
	g.line("fail-disk", g.victims(), kind, oneOf(g,
		when(true, g.within(), "at", g.nth(), op, "of", file),
		when(true, "--op", op, "--file", file),
		when(true, "--op", op, g.maybe(50, "--file", file))))
}

// damage damages a file of one node. That excuses the loss of an only copy, so it is rarer there.
func (g *generator) damage() {
	if g.sent == 0 || g.spec.Replicas == 1 && g.percent(70) {
		return
	}
	victim, all := when(g.nodes > 1, g.node()), g.maybe(15, "--all")
	word := oneOf(g, "flip-bit", "bad-sector", "zero-sector", "truncate", "repeat-tail", "remove", "revert")
	switch {
	case word == "revert":
		g.line("backup")
		g.traffic()
		g.line(word, victim, oneOf(g, mainTopic, "p00000", "*.log", "consumer.*"), all)
	case word == "remove":
		g.line(word, victim, g.file(), all)
	case g.percent(40):
		g.line(word, victim, oneOf(g, "*.wal", "*.log"), "--message", fmt.Sprint("m", 1+g.IntN(g.sent)))
	default:
		g.line(word, victim, g.file(), all, g.maybe(15, "--byte 0"))
	}
}

// changeMembers adds a node, removes one, or both.
func (g *generator) changeMembers() {
	if g.nodes == 1 || g.has("join") || g.has("decommission") || g.has("forget") {
		return
	}
	leaver := fmt.Sprint("n", 1+g.IntN(g.nodes))
	if g.nodes == 3 || g.percent(30) {
		g.line("join")
		g.nodes++
	}
	switch {
	case g.percent(30):
	case g.percent(20):
		g.line("crash", leaver)
		g.line("sleep 35s") // until it counts as dead
		g.line("forget", leaver)
	case g.percent(25):
		g.line("decommission", leaver)
		g.maybeSleep()
		g.line("cancel-decommission", leaver)
	default:
		g.line("decommission", oneOf(g, leaver, "owner:"+mainTopic))
	}
}

func (g *generator) cut() {
	switch {
	case g.remote && g.percent(50):
		g.line("cut --remote")
	case g.nodes > 1:
		g.fault("cut", g.victims(), g.maybe(30, "--one-way"))
	}
}

var (
	needsHeal    = regexp.MustCompile(`(?m)^(fail-disk|fill-disk|slow-disk|cut|split|slow-network|lag)`)
	needsRestart = regexp.MustCompile(
		`(?m)^(crash|power-loss|stop|lose-disk|zero-sector|truncate|repeat-tail|remove|revert)`)
)

// recoverFrom ends the faults in some lines.
func (g *generator) recoverFrom(faults string) {
	if g.percent(20) {
		g.line("wait")
	}
	if needsHeal.MatchString(faults) {
		g.line("heal")
	}
	if needsRestart.MatchString(faults) {
		if g.percent(15) { // during the recovery
			g.line(oneOf(g, "crash", "power-loss"), g.aim())
			g.line("restart")
		}
		g.line("restart")
	}
	g.maybeSleep()
}
