package bench

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/dustin/go-humanize/english"

	"narad/bench/report"
)

// An interval qualifies if it reaches minShare of the wanted throughput, and spends at most maxBusy
// of the time syncing consumer state. That leaves room for a burst or a slower disk: at 1, the
// syncs fall behind and the interval no longer bounds the loss.
const (
	minShare = 0.95
	maxBusy  = 0.2
)

// MinRounds is the number of rounds below which [Choose] cannot tell a difference from noise, and
// gives no advice.
const MinRounds = 3

// spread is one figure over all rounds.
type spread struct{ min, median, max float64 }

func spreadOf(trials []Trial, figure func(Trial) float64) spread {
	var values []float64
	for _, t := range trials {
		values = append(values, figure(t))
	}
	return spread{slices.Min(values), report.Median(values), slices.Max(values)}
}

// A few rounds can all fall on one side of a limit by chance. So a figure counts as above or below
// a limit only if its median is further from that than its rounds are from each other.
func (s spread) low() float64  { return s.median - (s.max - s.min) }
func (s spread) high() float64 { return s.median + (s.max - s.min) }

func (s spread) String() string {
	from, to := report.Number(s.min), report.Number(s.max)
	if from == to {
		return from
	}
	return from + "–" + to
}

func (s spread) percent() string { return fmt.Sprintf("%.0f–%.0f%%", 100*s.min, 100*s.max) }

// summary is the trials of one interval.
type summary struct {
	interval                       time.Duration
	toDiskMs, produceMs            spread
	acked, busy, syncs, stateSyncs spread
	powerLoss, crash               spread
}

func summarize(trials []Trial) summary {
	return summary{
		interval:   trials[0].Interval,
		toDiskMs:   spreadOf(trials, func(t Trial) float64 { return report.Milliseconds(t.ToDisk) }),
		produceMs:  spreadOf(trials, func(t Trial) float64 { return report.Milliseconds(t.Produce) }),
		acked:      spreadOf(trials, func(t Trial) float64 { return t.Acked }),
		busy:       spreadOf(trials, func(t Trial) float64 { return t.Busy }),
		syncs:      spreadOf(trials, func(t Trial) float64 { return t.Syncs }),
		stateSyncs: spreadOf(trials, func(t Trial) float64 { return t.StateSyncs }),
		powerLoss:  spreadOf(trials, func(t Trial) float64 { return float64(t.PowerLoss) }),
		crash:      spreadOf(trials, func(t Trial) float64 { return float64(t.Crash) }),
	}
}

// wanted returns the range of the throughput that s must reach. A given rate allows for one request
// per topic that missed the measurement, which matters at low rates. Without one, the other
// intervals set the standard, and that is as uncertain as they are.
func (q Question) wanted(s summary, all []summary) (low, high float64) {
	if q.Rate > 0 {
		rate := minShare*q.Rate - q.minRate()/q.Duration.Seconds()
		return rate, rate
	}
	for _, other := range all {
		if other.interval != s.interval {
			low, high = max(low, minShare*other.acked.low()), max(high, minShare*other.acked.high())
		}
	}
	return low, high
}

// advise explains which interval is the shortest that is known to qualify. It concludes with its
// config line, or with the reason why there is none. all is ordered by interval.
func (q Question) advise(all []summary) (answer []string, conclusion string) {
	const retry = "Measure again on an idle machine, or with a longer --duration."
	var doubtful []string
	fastEnough := false
	for _, s := range all {
		low, high := q.wanted(s, all)
		fastEnough = fastEnough || s.acked.high() >= low
		switch {
		case s.stateSyncs.max == 0 && s.acked.max > 0:
			return nil, noConfig + fmt.Sprintf("at %v, this build has synced nothing for its acks.", s.interval)
		case s.acked.high() < low || s.busy.low() > maxBusy: // ruled out
		case s.acked.low() < high || s.busy.high() > maxBusy:
			doubtful = append(doubtful, s.interval.String())
		default:
			answer = q.recommendation(s, all)
			if doubtful != nil {
				answer = append(answer, "", unsure(doubtful), retry)
			}
			return answer, fmt.Sprintf(`config: {"storage": {"%s": %d}}`, keyPrefix+commitKey, s.interval.Milliseconds())
		}
	}
	switch {
	case doubtful != nil:
		return []string{unsure(doubtful)}, noConfig + "the rounds vary. " + retry
	case fastEnough:
		return nil, noConfig + "syncs keep the disk busy at each interval that keeps up. Try longer --intervals."
	}
	return nil, noConfig + "no interval reached that rate. Try larger batches, a faster disk or more nodes."
}

// noConfig begins the conclusion that has no config line.
const noConfig = "no config: "

func unsure(intervals []string) string {
	return "The rounds vary too much to say whether " + english.OxfordWordSeries(intervals, "or") + " qualifies."
}

func (q Question) recommendation(s summary, all []summary) []string {
	produce := fmt.Sprintf("%v ms (p99)", s.produceMs)
	best := slices.MinFunc(all, func(a, b summary) int { return cmp.Compare(a.produceMs.high(), b.produceMs.high()) })
	if best.produceMs.high() < s.produceMs.low() {
		produce += fmt.Sprintf("; %v was faster, with %v ms", best.interval, best.produceMs)
	} else if len(all) > 1 {
		produce += "; no other interval was clearly faster"
	}
	return []string{
		fmt.Sprintf("Use a commit interval of %v for %v.", s.interval, q),
		"It is the shortest one that is shown to keep up and to leave the disk room to spare.",
		"",
		fmt.Sprintf("  ack on disk   %v ms (p99)", s.toDiskMs),
		"  produce       " + produce,
		fmt.Sprintf("  fsyncs        %v/s for acks, %v/s in all", s.stateSyncs, s.syncs),
		fmt.Sprintf("  throughput    %v messages/s, produced, consumed and acked", s.acked),
		fmt.Sprintf("  acks at risk  %s in a power loss, %s in a process crash", most(s.powerLoss), most(s.crash)),
		fmt.Sprintf("  flag          narad serve --consumer-offset-commit-interval %v", s.interval),
	}
}

// answer reports the advice, followed by the measurements. trials has the rounds of each interval,
// the shortest interval first.
func (o Options) answer(q Question, trials [][]Trial) report.Section {
	var all []summary
	for _, rounds := range trials {
		all = append(all, summarize(rounds))
	}
	s := report.Section{
		Title: "Commit intervals for " + q.String(), Data: slices.Concat(trials...),
		Table: intervalTable(all), Plots: q.intervalPlots(all),
	}
	switch {
	case o.Quick:
		s.Conclusion = noConfig + "--quick only shows that the benchmark runs."
	case q.Rounds < MinRounds:
		s.Conclusion = noConfig + fmt.Sprintf("it takes %d --rounds to tell a difference from noise.", MinRounds)
	default:
		s.Answer, s.Conclusion = q.advise(all)
	}
	if s.Answer != nil {
		s.Answer = append(s.Answer, "")
	}
	s.Answer = append(s.Answer, busyChart(all)...)
	s.Notes = []string{
		fmt.Sprintf("A range is the lowest and highest of %s. Figures whose ranges overlap do not differ.",
			english.Plural(q.Rounds, "round", "")),
		"ack on disk: the p99 of the time from an ack until it is synced.",
		fmt.Sprintf("busy: the share of the time spent in fsyncs for acks, which are all but those of the "+
			"WAL and the partitions' logs. "+
			"Up to %.0f%% leaves room to spare.", 100*maxBusy),
		"at risk: the most acks that a power loss at the worst moment would have undone. Their messages " +
			"are delivered again; no message is lost.",
		fmt.Sprintf("The interval is storage.%s. The engine ran in this process, without HTTP, "+
			"with plain topics, and messages of %d bytes in batches of %d.", keyPrefix+commitKey, q.Size, q.Batch),
	}
	return s
}

func intervalTable(all []summary) report.Table {
	t := report.Table{Columns: []string{
		"interval", "ack on disk, ms", "produce p99, ms", "messages/s", "ack fsyncs/s", "busy", "at risk",
	}}
	for _, s := range all {
		t.Add(s.interval.String(), s.toDiskMs, s.produceMs, s.acked, s.stateSyncs, s.busy.percent(), most(s.powerLoss))
	}
	return t
}

func most(count spread) string { return humanize.Comma(int64(count.max)) }
