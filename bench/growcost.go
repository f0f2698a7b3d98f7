package bench

import (
	"errors"
	"math"
	"runtime"
	"slices"
	"time"

	"narad/bench/load"
	"narad/bench/report"
	"narad/committer"
)

// cost is the time per message, in µs.
type cost struct{ cpu, wall float64 }

// costRounds is the number of rounds that measureCost times.
const costRounds = 3

// measureCost returns the per-message cost of calling each. It times several rounds of n messages
// and returns the minimum, because noise only slows a round down.
func measureCost(n int, each func(i int) error) (cost, error) {
	best := cost{math.Inf(1), math.Inf(1)}
	runtime.GC()
	for round := range costRounds + 1 {
		begin, cpu := time.Now(), load.OwnCPU()
		for i := range n {
			if err := each(round*n + i); err != nil {
				return best, err
			}
		}
		if round == 0 { // warm-up round
			continue
		}
		micro := float64(time.Microsecond) * float64(n)
		best.cpu = min(best.cpu, float64(load.OwnCPU()-cpu)/micro)
		best.wall = min(best.wall, float64(time.Since(begin))/micro)
	}
	return best, nil
}

// pace is the schedule of compareWithTen.
type pace struct {
	warm   time.Duration // warm-up time for the larger size
	rest   time.Duration // pause after the warm-up, so that the committer becomes idle
	round  time.Duration // duration of a round
	after  time.Duration // pause after a round, to capture deferred work
	rounds int           // rounds at the larger size, each between two baseline rounds
	skip   int           // initial rounds to discard
	// bursts is set if some work recurs every 30 s. Rounds are then averaged, because a median
	// would miss that work.
	bursts bool
}

// afterRound is the pause after a round. The committer syncs a partition's state up to one second
// plus one tick after a message, and that work must be charged to the round that caused it.
const afterRound = 1200 * time.Millisecond

// restAfter is how long the committer stays busy after the last message.
const restAfter = 2500 * time.Millisecond

// brief is the pace for costs that are steady over time.
func (o Options) brief() pace {
	return pick(o,
		pace{round: 10 * time.Millisecond, rounds: 6, skip: 1},
		pace{rest: restAfter, round: time.Second, after: afterRound, rounds: 8, skip: 1})
}

// idle is the pace for many partitions that were used only once. It waits out the consumer.offset
// write that follows 30 s after a partition's first message.
func (o Options) idle() pace {
	p := o.brief()
	p.rest = pick(o, 0, committer.OffsetFileEvery+restAfter)
	return p
}

// steady is the pace when all partitions are active. The committer writes each partition's
// consumer.offset 30 s after its first message and every 30 s thereafter, so the writes come in
// bursts. The warm-up lasts until all these files exist, and the rounds span four periods.
func (o Options) steady() pace {
	return pick(o, pace{round: 10 * time.Millisecond, rounds: 2}, pace{
		warm: committer.OffsetFileEvery + restAfter, rest: restAfter,
		round: 4 * time.Second, after: afterRound, rounds: 11, bursts: true,
	})
}

// subject is an engine or server under test at one size, such as 1000 topics.
type subject struct {
	each  func(i int) error    // produces, consumes and acks one message
	cpu   func() time.Duration // CPU time used so far
	done  int                  // messages sent so far
	close func() error
}

// round sends messages for d and returns the cost per message. It then waits for after, so that the
// cost includes deferred work.
func (s *subject) round(d, after time.Duration) (cost, error) {
	begin, cpu, first := time.Now(), s.cpu(), s.done
	for ; time.Since(begin) < d; s.done++ {
		if err := s.each(s.done); err != nil {
			return cost{}, err
		}
	}
	took := time.Since(begin)
	time.Sleep(after)
	micro := float64(time.Microsecond) * float64(max(s.done-first, 1))
	return cost{float64(s.cpu()-cpu) / micro, float64(took) / micro}, nil
}

// flat is the baseline size against which all others are compared.
const flat = 10

// comparison holds the per-message cost at the baseline size and at another size.
type comparison struct {
	ten, size cost
	ratio     report.Ratio   // CPU time ratio
	ratios    []report.Ratio // per-round ratios, ascending
}

// costs holds one cost per round.
type costs []cost

func (all costs) median() cost {
	var cpus, walls []float64
	for _, c := range all {
		cpus, walls = append(cpus, c.cpu), append(walls, c.wall)
	}
	return cost{report.Median(cpus), report.Median(walls)}
}

func (all costs) mean() (c cost) {
	for _, one := range all {
		c.cpu += one.cpu / float64(len(all))
		c.wall += one.wall / float64(len(all))
	}
	return c
}

// compareWithTen alternates between size n and size ten, so that machine noise affects both. Each
// round is compared with the mean of the size-ten rounds around it, and the spread of the ratios
// shows the noise.
func (o Options) compareWithTen(
	n int, p pace, build func(n int) (*subject, error),
) (r comparison, err error) {
	small, err := build(flat)
	if err != nil {
		return r, err
	}
	defer func() { err = errors.Join(err, small.close()) }()
	large, err := build(n)
	if err != nil {
		return r, err
	}
	defer func() { err = errors.Join(err, large.close()) }()
	if _, err := large.round(p.warm, 0); err != nil {
		return r, err
	}
	time.Sleep(p.rest)
	runtime.GC()
	var tens, sizes costs
	for range p.rounds {
		a, err := small.round(p.round, p.after)
		if err != nil {
			return r, err
		}
		b, err := large.round(p.round, p.after)
		if err != nil {
			return r, err
		}
		tens, sizes = append(tens, a), append(sizes, b)
	}
	last, err := small.round(p.round, p.after)
	if err != nil {
		return r, err
	}
	return compare(append(tens, last)[p.skip:], sizes[p.skip:], p.bursts), nil
}

// compare compares each round in sizes with the baseline rounds on either side of it.
func compare(tens, sizes costs, bursts bool) comparison {
	tensAround := make(costs, len(sizes))
	var ratios []float64
	for i, c := range sizes {
		tensAround[i] = cost{(tens[i].cpu + tens[i+1].cpu) / 2, (tens[i].wall + tens[i+1].wall) / 2}
		ratios = append(ratios, c.cpu/tensAround[i].cpu)
	}
	slices.Sort(ratios)
	r := comparison{ten: tensAround.median(), size: sizes.median(), ratio: report.Ratio(report.Median(ratios))}
	if bursts {
		r = comparison{ten: tensAround.mean(), size: sizes.mean()}
		r.ratio = report.Ratio(r.size.cpu / r.ten.cpu)
	}
	for _, v := range ratios {
		r.ratios = append(r.ratios, report.Ratio(v))
	}
	return r
}
