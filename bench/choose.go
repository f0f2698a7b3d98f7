package bench

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/dustin/go-humanize/english"

	"narad/bench/internal/tap"
	"narad/bench/load"
	"narad/bench/report"
	"narad/committer"
	"narad/engine"
	"narad/engine/event"
	"narad/env"
	"narad/env/vfs"
)

// The two config keys that set the cadence, without their common prefix so that they fit a table.
const (
	keyPrefix = "consumer_offset_"
	commitKey = "commit_interval_ms"
	tickKey   = "tick_interval_ms"
)

// Question describes a user's load on one node, and the commit intervals to compare under it.
type Question struct {
	Intervals  []time.Duration
	Partitions int           // partitions that receive acks
	Rate       float64       // messages per second; 0: as many as possible
	Batch      int           // messages per request
	Size       int           // payload in bytes
	Duration   time.Duration // minimum measured time per interval
}

// maxPartitions bounds the clients and open files of a trial.
const maxPartitions = 4096

// Validate returns an error for the first invalid value. It names the flag of narad-bench.
func (q Question) Validate() error {
	for _, d := range q.Intervals {
		if d < 10*time.Millisecond || d > time.Minute || d%time.Millisecond != 0 {
			return fmt.Errorf("--intervals has %v, but the server takes whole milliseconds from 10ms to 1m", d)
		}
	}
	switch {
	case len(q.Intervals) == 0:
		return errors.New("--intervals needs at least one interval, such as 1s")
	case q.Partitions < 1 || q.Partitions > maxPartitions:
		return fmt.Errorf("--partitions is %d, but must be from 1 to %d", q.Partitions, maxPartitions)
	case q.Batch < 1 || q.Batch > 1000:
		return fmt.Errorf("--batch is %d, but must be from 1 to 1000", q.Batch)
	case q.Size < load.MinSize || q.Size > 1<<20:
		return fmt.Errorf("--size is %d, but must be from %d to 1048576", q.Size, load.MinSize)
	case q.Rate != 0 && !(q.Rate >= q.minRate() && q.Rate <= 1e8):
		return fmt.Errorf("--rate is %v, but must be from %v to 100 million, or 0 for as fast as possible",
			q.Rate, q.minRate())
	case q.Duration <= 0:
		return fmt.Errorf("--duration is %v, but must be positive", q.Duration)
	}
	return nil
}

// topics returns how many topics it takes to hold the partitions.
func (q Question) topics() int { return (q.Partitions-1)/engine.MaxPartitions + 1 }

// minRate is about one request per second and topic.
func (q Question) minRate() float64 { return float64(q.Batch * q.topics()) }

// intervals returns the distinct intervals, the shortest first.
func (q Question) intervals() []time.Duration {
	return slices.Compact(slices.Sorted(slices.Values(q.Intervals)))
}

// phases returns the length of a trial's warm-up and measurement. The warm-up covers the creation
// of the state files. The measurement is a whole number of intervals, so that it counts each
// partition's syncs equally often.
func (q Question) phases(interval time.Duration) (warmUp, measured time.Duration) {
	warmUp = max(interval, min(q.Duration, time.Second))
	measured = (q.Duration + interval - 1).Truncate(interval) // rounds up
	return warmUp, measured
}

// Estimate returns about how long [Choose] takes.
func (q Question) Estimate() (total time.Duration) {
	for _, d := range q.intervals() {
		warmUp, measured := q.phases(d)
		// Creating and closing a partition takes several syncs.
		overhead := 500*time.Millisecond + time.Duration(q.Partitions)*5*time.Millisecond
		total += warmUp + measured + overhead
	}
	return total
}

// String describes the load.
func (q Question) String() string {
	rate := "as many messages as possible"
	if q.Rate > 0 {
		rate = report.Number(q.Rate) + " messages/s"
	}
	return rate + " on " + english.Plural(q.Partitions, "partition", "")
}

// specs returns the load of each topic. A topic's partitions are limited, so there may be several.
func (q Question) specs() (specs []load.Spec) {
	topics := q.topics()
	for i := range topics {
		// Adding i spreads the remainder of the division over the last topics.
		s := load.Spec{Batch: q.Batch, Size: q.Size, Partitions: (q.Partitions + i) / topics}
		s.Rate = q.Rate * float64(s.Partitions) / float64(q.Partitions)
		producers := max(2, 32/topics)
		if q.Rate > 0 { // a producer cannot be stopped while it waits for its turn
			producers = min(producers, 1+int(s.Rate)/q.Batch/4)
		}
		s.Clients = 2 * producers
		specs = append(specs, s)
	}
	return specs
}

// Trial is the result for one commit interval. Rates are per second.
type Trial struct {
	Interval   time.Duration `json:"commit_interval_ns"`
	Acked      float64       `json:"acked_per_second"` // messages produced, consumed and acked
	Syncs      float64       `json:"fsyncs_per_second"`
	StateSyncs float64       `json:"consumer_state_fsyncs_per_second"` // part of Syncs
	// Busy is the share of the time spent syncing consumer state, which is done one file at a time.
	Busy float64 `json:"consumer_state_sync_share"`
	// The most acks that were not yet synced, and not yet written, at any one moment.
	PowerLoss int `json:"acks_at_risk_power_loss"`
	Crash     int `json:"acks_at_risk_process_crash"`
}

// Choose runs an engine under the user's load once for each interval, and recommends one. q must be
// valid.
func Choose(o Options, q Question) ([]report.Section, error) {
	var trials []Trial
	intervals := q.intervals()
	for i, d := range intervals {
		o.Progress("%d of %d: %s %d", i+1, len(intervals), commitKey, d.Milliseconds())
		t, err := o.try(q, d)
		if err != nil {
			return nil, err
		}
		trials = append(trials, t)
	}
	return []report.Section{q.answer(trials)}, nil
}

// try runs the user's load on a new engine with the given commit interval.
func (o Options) try(q Question, interval time.Duration) (t Trial, err error) {
	dir, err := os.MkdirTemp(o.Dir, "cadence-")
	if err != nil {
		return t, err
	}
	defer os.RemoveAll(dir)

	files := tap.New(vfs.OS{})
	acks := newExposure()
	e, err := engine.Private.Open(dir, engine.Options{
		Env: env.OS().WithFS(files), CommitInterval: interval, Listener: acks.see,
	})
	if err != nil {
		return t, err
	}

	var waits []func() error
	var stops []func()
	defer func() {
		for _, stop := range stops {
			stop()
		}
		for _, wait := range waits {
			err = errors.Join(err, wait())
		}
		err = errors.Join(err, e.Close())
	}()
	for i, s := range q.specs() {
		wait, stop, err := load.Background(s, e, fmt.Sprint(trafficTopic, i), nil)
		if err != nil {
			return t, err
		}
		waits = append(waits, wait)
		stops = append(stops, stop)
	}

	warmUp, measured := q.phases(interval)
	time.Sleep(warmUp)
	acks.take() // discards the warm-up
	begin := time.Now()
	before := files.Counts()
	time.Sleep(measured)
	seen := acks.take()
	done := files.Counts().Since(before)
	seconds := time.Since(begin).Seconds()

	ahead, offset := done[tap.Ahead], done[tap.Offset] // the two files of consumer state
	return Trial{
		Interval:   interval,
		Acked:      float64(seen.acks) / seconds,
		Syncs:      float64(done.Total().Syncs) / seconds,
		StateSyncs: float64(ahead.Syncs+offset.Syncs) / seconds,
		Busy:       (ahead.SyncTime + offset.SyncTime).Seconds() / seconds,
		PowerLoss:  seen.unsynced,
		Crash:      seen.unwritten,
	}, nil
}

// exposure follows an engine's acks on their way to the disk. It is safe for concurrent use.
type exposure struct {
	mu    sync.Mutex
	parts map[engine.Key]stages
	now   ackCounts // acks is the number since take
	peak  ackCounts
}

// stages counts a partition's acks that are in memory only, being written, and in the page cache.
type stages struct{ acked, taken, written int }

type ackCounts struct{ acks, unwritten, unsynced int }

func newExposure() *exposure { return &exposure{parts: map[engine.Key]stages{}} }

// see moves acks from one stage to the next.
func (x *exposure) see(v engine.Event) {
	switch v := v.(type) {
	case event.Acked:
		x.update(v.Key, func(p *stages) {
			p.acked++
			x.now.acks++
			x.now.unwritten++
			x.now.unsynced++
			x.peak.acks = x.now.acks
			x.peak.unwritten = max(x.peak.unwritten, x.now.unwritten)
			x.peak.unsynced = max(x.peak.unsynced, x.now.unsynced)
		})
	case event.ConsumerSnapshot:
		x.update(v.Key, func(p *stages) {
			p.taken += p.acked
			p.acked = 0
		})
	case event.Consumer:
		if w, ok := v.Event.(committer.WindowWritten); ok && w.Err == nil {
			x.update(w.Key, func(p *stages) {
				x.now.unwritten -= p.taken
				p.written += p.taken
				p.taken = 0
			})
		}
		if w, ok := v.Event.(committer.WrittenOut); ok && w.Err == nil {
			x.update(w.Key, func(p *stages) {
				x.now.unsynced -= p.written
				p.written = 0
			})
		}
	}
}

// update calls change with a partition's stages, while holding x.mu.
func (x *exposure) update(k engine.Key, change func(*stages)) {
	x.mu.Lock()
	defer x.mu.Unlock()
	p := x.parts[k]
	change(&p)
	x.parts[k] = p
}

// take returns the number of acks since the last call, and the most that were at risk at once.
func (x *exposure) take() ackCounts {
	x.mu.Lock()
	defer x.mu.Unlock()
	peak := x.peak
	x.now.acks = 0
	x.peak = x.now
	return peak
}

// An interval qualifies if it reaches minShare of the wanted throughput, and spends at most maxBusy
// of the time syncing consumer state. That leaves room for a burst or a slower disk: at 1, the
// syncs fall behind and the interval no longer bounds the loss.
const (
	minShare = 0.95
	maxBusy  = 0.2
)

// keepsUp reports whether a trial reached the user's rate. It allows for one request per topic that
// missed the measurement, which matters at low rates.
func (q Question) keepsUp(t Trial) bool {
	return t.Acked+q.minRate()/q.Duration.Seconds() >= minShare*q.Rate
}

// recommend returns the index of the best trial and the reason. trials are ordered by interval.
func (q Question) recommend(trials []Trial) (best int, why string) {
	fastest := slices.MaxFunc(trials, func(a, b Trial) int { return cmp.Compare(a.Acked, b.Acked) })
	fast := q.keepsUp
	why = "It is the shortest interval that keeps up and leaves the disk room to spare."
	if q.Rate == 0 || !q.keepsUp(fastest) {
		fast = func(t Trial) bool { return t.Acked >= minShare*fastest.Acked }
		why = "It is the shortest interval near the best throughput that leaves the disk room to spare."
	}
	for i, t := range trials {
		if !fast(t) {
			continue
		}
		best = i
		if t.Busy <= maxBusy {
			return best, why
		}
	}
	return best, "WARNING: syncs keep the disk busy even at this interval. Try longer --intervals."
}

// answer reports the recommendation, followed by all trials.
func (q Question) answer(trials []Trial) report.Section {
	best, why := q.recommend(trials)
	t := trials[best]
	s := report.Section{Title: "Commit intervals for " + q.String(), Data: trials}
	s.Answer = []string{
		fmt.Sprintf("Use a commit interval of %v for %v.", t.Interval, q),
		why,
	}
	if !slices.ContainsFunc(trials, q.keepsUp) {
		s.Answer = append(s.Answer,
			"WARNING: no interval reached that rate. Try larger batches, a faster disk or more nodes.")
	}
	s.Answer = append(s.Answer, "",
		fmt.Sprintf("  fsyncs        %s/s for acks, %s/s in all", report.Number(t.StateSyncs), report.Number(t.Syncs)),
		fmt.Sprintf("  throughput    %s messages/s, produced, consumed and acked", report.Number(t.Acked)),
		fmt.Sprintf("  acks at risk  %s in a power loss, %s in a process crash", count(t.PowerLoss), count(t.Crash)),
		fmt.Sprintf(`  config        {"storage": {"%s": %d}}`, keyPrefix+commitKey, t.Interval.Milliseconds()),
		fmt.Sprintf("  or the flag   narad serve --consumer-offset-commit-interval %v", t.Interval),
	)

	s.Table.Columns = []string{commitKey, "messages/s", "fsyncs/s", "for acks", "busy", "acks at risk", ""}
	risk := report.Plot{Title: "Acks at risk", X: commitKey, Y: "acks", LogX: true, LogY: true}
	syncs := report.Plot{Title: "fsyncs", X: commitKey, Y: "per second", LogX: true, LogY: true}
	for i, t := range trials {
		mark := ""
		if i == best {
			mark = "<-"
		}
		busy := fmt.Sprintf("%.0f%%", 100*t.Busy)
		s.Table.Add(t.Interval.Milliseconds(), t.Acked, t.Syncs, t.StateSyncs, busy, count(t.PowerLoss), mark)
		x := report.Milliseconds(t.Interval)
		risk.Add("power loss", x, float64(t.PowerLoss))
		risk.Add("process crash", x, float64(t.Crash))
		syncs.Add("all", x, t.Syncs)
		syncs.Add("for acks", x, t.StateSyncs)
	}
	s.Plots = []report.Plot{risk, syncs}
	s.Notes = []string{
		"acks at risk: the most that a power loss at the worst moment would have undone. Their messages " +
			"are delivered again; no message is lost.",
		fmt.Sprintf("busy: the share of the time spent in fsyncs for acks. "+
			"Up to %.0f%% leaves room to spare.", 100*maxBusy),
		fmt.Sprintf("The engine ran in this process, without HTTP, "+
			"with messages of %d bytes in batches of %d.", q.Size, q.Batch),
	}
	return s
}

func count(n int) string { return humanize.Comma(int64(n)) }
