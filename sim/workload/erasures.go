package workload

import (
	"embed"
	"math/rand/v2"
	"regexp"
	"strconv"
	"strings"
	"sync"

	"narad/sim/check"
)

// An erasure is a path of the product that removes, overwrites or forgets data: a truncation, a
// rollback, a compaction, the reuse of a file. Random runs pass most of them often, but seldom
// while there is something to lose, and with a fault just there. So each has a scenario in the
// directory erasures, which sets up the situation in which a slip would hurt. A new path needs a
// new file there, and nothing else:
//
//	# Goal: the situation, in a sentence that may go on
//	# in further lines
//	# Runs: 12
//	topic t {|--tracked}
//	{crash|power-loss} at "a point"
//	produce t {a|a; produce t b}
//
// Each run picks one of the alternatives in braces, and the same one wherever those braces are
// repeated. Within them, only a semicolon ends a line. Only the checkers judge a run. Its aims and
// expect lines witness the situation instead: the run reaches the goal if all have fired and held.

// ErasuresProfile plays those scenarios. Any [ErasureRuns] consecutive seeds play each as often as
// its file says.
const ErasuresProfile Profile = "erasures"

// erasureGoal begins the ID of each erasure's goal, and the name of its scenario.
const erasureGoal = "erasure "

//go:embed erasures/*.txt
var erasureFiles embed.FS

type erasure struct {
	check.Goal
	runs     int
	template string
}

var (
	erasureHeader = regexp.MustCompile(`(?s)^# Goal: (.+?)\n# Runs: ([1-9]\d*)\n`)
	alternatives  = regexp.MustCompile(`\{[^{}]*\}`)
)

// erasures returns the files by name. They are part of the binary, so a mistake in one is a bug.
var erasures = sync.OnceValue(func() (all []*erasure) {
	files, _ := erasureFiles.ReadDir("erasures")
	for _, f := range files {
		text, _ := erasureFiles.ReadFile("erasures/" + f.Name())
		header := erasureHeader.FindStringSubmatch(string(text))
		if header == nil {
			panic("workload: erasures/" + f.Name() + " must begin with its goal and its runs")
		}
		e := &erasure{template: string(text)}
		e.ID = erasureGoal + strings.TrimSuffix(f.Name(), ".txt")
		e.What = strings.ReplaceAll(header[1], "\n#", "")
		e.runs, _ = strconv.Atoi(header[2])
		all = append(all, e)
	}
	return all
})

// erasureTable has an entry for each run. The files take turns, so that a few seeds play many.
var erasureTable = sync.OnceValue(func() (table []*erasure) {
	for round := 0; ; round++ {
		before := len(table)
		for _, e := range erasures() {
			if round < e.runs {
				table = append(table, e)
			}
		}
		if len(table) == before {
			return table
		}
	}
})

// ErasureRuns returns the number of consecutive seeds in which ErasuresProfile plays its table.
func ErasureRuns() int { return len(erasureTable()) }

// ErasureGoals returns the goals that those seeds must reach. Their IDs are keys of [Result.Goals].
func ErasureGoals() (goals []check.Goal) {
	for _, e := range erasures() {
		goals = append(goals, e.Goal)
	}
	return goals
}

func erasureOf(seed uint64) *erasure { return erasureTable()[seed%uint64(ErasureRuns())] }

// text returns the scenario file of a seed.
func (e *erasure) text(seed uint64) string {
	random, picked := rand.New(rand.NewPCG(seed, 0)), map[string]string{}
	return alternatives.ReplaceAllStringFunc(e.template, func(braces string) string {
		if _, found := picked[braces]; !found {
			all := strings.Split(strings.Trim(braces, "{}"), "|")
			picked[braces] = strings.ReplaceAll(strings.TrimSpace(all[random.IntN(len(all))]), "; ", "\n")
		}
		return picked[braces]
	})
}

// countErasure counts the goal of a finished scenario, if it is an erasure's and has reached it.
func (r *run) countErasure() {
	s := r.scenario
	if strings.HasPrefix(s.File, erasureGoal) && s.Unchecked == "" && len(s.Failures()) == 0 {
		r.goal(s.File)
	}
}
