package workload

import (
	"math/rand/v2"
	"slices"
	"sync"
)

// There are over 100,000 valid situations, and playing them all would take hours. But a bug
// rarely depends on all six dimensions at once. So this file chooses a covering array, as in
// combinatorial testing: a table in which every combination of certain dimensions occurs at least
// once, while the other dimensions vary freely.

// EnumeratedProfile plays the situation whose position in the table is the seed, modulo
// [Situations]. The seed also decides the schedule, so each pass over the table is a new one.
const EnumeratedProfile Profile = "enumerated"

// Situations returns the number of consecutive seeds in which EnumeratedProfile plays its table.
func Situations() int { return len(situationTable()) }

// combination has a byte for each dimension, with the position of a variant. Masking it leaves a
// combination of fewer dimensions.
type combination uint64

// The masks of the dimensions.
const (
	byLayout combination = 0xff << (8 * iota)
	byKind
	bySetting
	byState
	byStrike
	byProbe
)

// cover demands every combination of some dimensions, among the situations that it applies to.
type cover struct {
	of        combination
	appliesTo func(situation) bool
}

// firstCovers are satisfied by the beginning of the table, so that a search for a bug can stop
// early.
//
// They are also all the coverage that three copies get. Because of its Raft heartbeats, such a run
// costs as much as eight with one copy in a cluster, or twenty on a single node.
var firstCovers = []cover{
	{byLayout | byKind | byState | byStrike, situation.isDirect},
	{byLayout | byKind | bySetting | byStrike, situation.isDirect},
	{byLayout | byState | bySetting, situation.isDirect},
	{byKind | byState | bySetting, situation.isDirectOnOneCopy},
	{byLayout | byState | byProbe, situation.isBasic},
	{byKind | byStrike, func(s situation) bool { return s.isLeased() && s.hasOneCopy() }},
	{byKind | byStrike, func(s situation) bool { return s.isLeased() && s.hasThreeCopies() }},
	{byStrike | byProbe, situation.hasThreeCopies},
	{byState | byStrike, situation.hasOneCopy},
}

// laterCovers go deeper where runs are cheap.
var laterCovers = []cover{
	{byLayout | byKind | byStrike, situation.isLeased},
	{byKind | byState | byStrike, situation.hasOneCopy},
	{byLayout | byState | byStrike, situation.hasOneCopy},
	{byLayout | bySetting | byStrike, situation.hasOneCopy},
	{byLayout | byStrike | byProbe, situation.hasOneCopy},
	{byKind | byState | bySetting | byStrike, situation.isDirectOnOneCopy},
	{
		byKind | byState | byStrike | byProbe,
		func(s situation) bool { return s.isBasic() && s.hasOneCopy() },
	},
}

func (s situation) hasOneCopy() bool { return s.layout.gives&oneCopy != 0 }

func (s situation) hasThreeCopies() bool { return !s.hasOneCopy() }

func (s situation) isBasic() bool { return s.strike.basic }

// isDirect reports whether a consume follows a basic strike at once. Another probe could hide what
// the strike did. For example, if a restart has wrongly lost a lease, a second crash would excuse
// that loss.
func (s situation) isDirect() bool { return s.isBasic() && s.probe.steps == consumeAll }

func (s situation) isDirectOnOneCopy() bool { return s.isDirect() && s.hasOneCopy() }

// isLeased reports whether a worker holds the message. The kinds of topic then differ most.
func (s situation) isLeased() bool { return s.state.steps == leaseA }

// situationTable returns the situations that EnumeratedProfile plays.
var situationTable = sync.OnceValue(func() []situation {
	// Shuffling the candidates varies the dimensions that a cover leaves open. Shuffling the
	// result makes any run of consecutive seeds a fair sample.
	candidates := shuffled(validSituations())
	first := shuffled(extendToCover(nil, candidates, firstCovers))
	return slices.Concat(first, shuffled(extendToCover(first, candidates, laterCovers)))
})

// shuffled puts a list in an order that is arbitrary, but the same in every process.
func shuffled(list []situation) []situation {
	random := rand.New(rand.NewPCG(1, 0))
	random.Shuffle(len(list), func(i, j int) { list[i], list[j] = list[j], list[i] })
	return list
}

// validSituations returns the product of all dimensions, without the impossible combinations.
func validSituations() []situation {
	var strikes []variant
	for _, f := range faultTable {
		for _, strike := range f.situations {
			strike.name = f.name
			strikes = append(strikes, strike)
		}
	}
	dimensions := [...][]variant{layouts, topicKinds, topicSettings, messageStates, strikes, probes}
	size := 1
	for _, variants := range dimensions {
		size *= len(variants)
	}

	all := make([]situation, 0, size/2)
	var chosen [len(dimensions)]*variant
	var choose func(dimension int, code combination)
	choose = func(dimension int, code combination) {
		if dimension == len(dimensions) {
			s := situation{chosen[0], chosen[1], chosen[2], chosen[3], chosen[4], chosen[5], code}
			if s.isValid() {
				all = append(all, s)
			}
			return
		}
		for i := range dimensions[dimension] {
			chosen[dimension] = &dimensions[dimension][i]
			choose(dimension+1, code|combination(i)<<(8*dimension))
		}
	}
	choose(0, 0)
	return all
}

// extendToCover returns the candidates that have to be added to a table for it to meet the covers.
// It is greedy: it prefers those that have the most combinations that are still missing.
func extendToCover(table, candidates []situation, covers []cover) (added []situation) {
	met := make([]map[combination]bool, len(covers))
	for i := range met {
		met[i] = map[combination]bool{}
	}
	add := func(s situation) {
		for i, c := range covers {
			if c.appliesTo(s) {
				met[i][s.code&c.of] = true
			}
		}
	}
	gain := func(s situation) (missing int) {
		for i, c := range covers {
			if c.appliesTo(s) && !met[i][s.code&c.of] {
				missing++
			}
		}
		return missing
	}

	for _, s := range table {
		add(s)
	}
	// A candidate's gain can only fall as the table grows. So a candidate need not be looked at
	// again until its last known gain is the best that is left.
	byGain := make([][]*situation, len(covers)+1)
	for i := range candidates {
		byGain[len(covers)] = append(byGain[len(covers)], &candidates[i])
	}
	for best := len(covers); best > 0; best-- {
		for _, s := range byGain[best] {
			if g := gain(*s); g == best {
				add(*s)
				added = append(added, *s)
			} else if g > 0 {
				byGain[g] = append(byGain[g], s)
			}
		}
	}
	return added
}
