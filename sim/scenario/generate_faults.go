package scenario

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"narad/sim/point"
)

var faultDraws = []draw{
	{4, func(g *generator) { g.fault("crash", g.victims()) }},
	{6, func(g *generator) { g.fault("power-loss", g.victims(), g.maybe(20, "--torn")) }},
	{2, func(g *generator) { g.fault("stop", g.victims()) }},
	{2, (*generator).loseDisk},
	{10, (*generator).failDisk},
	{2, func(g *generator) { g.fault("fill-disk", g.victims()) }},
	{2, func(g *generator) { g.fault("slow-disk", g.victims(), oneOf(g, "200ms", "2s", "6s")) }},
	{4, (*generator).cut},
	{3, func(g *generator) { g.fault("pause", g.victims(), g.nearTimeout()) }},
	{1, func(g *generator) { g.fault("skew", g.victims(), oneOf(g, "+10s", "-10s", "+2h", "-1m")) }},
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

// aimLasts keeps an aim that misses from costing a minute.
const aimLasts = "--within 10s"

func (g *generator) aim() string {
	op, file := g.fileCall()
	return when(true, aimLasts, oneOf(g,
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

// fileCall returns an operation and a pattern of files.
func (g *generator) fileCall() (op, file string) {
	files := []string{"*.wal", "*.log", "*.log", "bounds", "consumer.*", "checkpoint", mainTopic}
	if g.spec.Tracked {
		files = append(files, "ledger*", "ledger*")
	}
	if g.percent(20) { // these are rare, so any file of the topic will do
		return oneOf(g, "syncdir", "create", "rename", "remove", "resize", "read", "open"), mainTopic
	}
	return oneOf(g, "sync", "sync", "write", "operation"), oneOf(g, files...)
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
		when(true, aimLasts, "at", g.nth(), op, "of", file),
		when(true, "--op", op, "--file", file),
		when(true, "--op", op, g.maybe(50, "--file", file))))
}

func (g *generator) loseDisk() {
	if g.nodes > 1 {
		g.fault("lose-disk", g.node())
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
	needsHeal    = regexp.MustCompile(`(?m)^(fail-disk|fill-disk|slow-disk|cut)`)
	needsRestart = regexp.MustCompile(`(?m)^(crash|power-loss|stop|lose-disk)`)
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
