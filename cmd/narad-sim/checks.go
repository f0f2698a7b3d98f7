package main

import (
	"fmt"
	"iter"
	"math"
	"strings"

	"github.com/dustin/go-humanize"

	"narad/sim/check"
	"narad/sim/workload"
)

// judgedTables says what a run or a campaign has judged: the promises to clients and, with all
// set, every cause of their waivers and the invariants too.
func judgedTables(r workload.Result, all bool) string {
	if !all {
		return r.Promises.String()
	}
	return checkTable(r.Checks.All()) + "\n" + r.Promises.Table(math.MaxInt)
}

// checkTable lists the checks that ran and how often, so that a pass can be judged by what it
// examined.
func checkTable(checks iter.Seq[check.Count]) string {
	var b strings.Builder
	b.WriteString("checks that ran (rules are in docs/requirements.md)\n")
	never := 0
	for c := range checks {
		if c.Runs == 0 {
			never++
			continue
		}
		fmt.Fprintf(&b, "  %-14s %11s %s\n", c.Rules, humanize.Comma(int64(c.Runs)), c.What)
	}
	if never > 0 {
		fmt.Fprintf(&b, "  not listed: %d with a count of 0\n", never)
	}
	return b.String()
}
