package bench

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync"
	"time"

	"narad/bench/internal/tap"
	"narad/bench/load"
	"narad/bench/report"
	"narad/committer"
	"narad/engine"
	"narad/engine/event"
	"narad/env"
	"narad/env/vfs"
)

// Returned describes the acks that a crash undid. A power loss can leave several disk images, and
// each is examined.
type Returned struct {
	Crash    string        `json:"crash"`
	Interval time.Duration `json:"d_ns"`
	Acks     int           `json:"acks"`   // acks before the crash
	Back     int           `json:"back"`   // undone acks, in the worst image
	Mean     float64       `json:"mean"`   // undone acks, averaged over all images
	Images   int           `json:"images"` // number of images
	// Oldest is the age of the oldest undone ack at the time of the crash.
	Oldest   time.Duration `json:"oldest"`
	Promised time.Duration `json:"promised"` // maximum age that the engine guarantees
	TookPart time.Duration `json:"took"`     // longest tick, sync or stall; part of Promised
}

// Kept reports whether every undone ack was within the guaranteed window.
func (r Returned) Kept() bool { return r.Oldest <= r.Promised }

// acksSeen records when each ack returned, in Unix nanoseconds.
type acksSeen struct {
	mu   sync.Mutex
	acks map[messageID]int64
}

func (a *acksSeen) add(p messageID, at int64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.acks[p] = at
}

// snapshot returns a copy of the acks recorded so far.
func (a *acksSeen) snapshot() map[messageID]int64 {
	a.mu.Lock()
	defer a.mu.Unlock()
	return maps.Clone(a.acks)
}

// readFrom records the acks that [Traffic] prints, until EOF. It closes first at the first one.
func (a *acksSeen) readFrom(r io.Reader, first chan<- struct{}) {
	lines := bufio.NewScanner(r)
	for lines.Scan() {
		var p messageID
		var at int64
		if n, _ := fmt.Sscan(lines.Text(), &p.partition, &p.offset, &at); n != 3 {
			continue // the last line may be incomplete
		}
		if len(a.acks) == 0 {
			close(first)
		}
		a.add(p, at)
	}
}

// countUndone compares the messages delivered after a crash with those acked before it.
func (r *Returned) countUndone(acks map[messageID]int64, crash int64, again map[messageID]bool) {
	back := 0
	for p, at := range acks {
		if again[p] {
			back++
			r.Oldest = max(r.Oldest, time.Duration(crash-at))
		}
	}
	r.Mean = (r.Mean*float64(r.Images) + float64(back)) / float64(r.Images+1)
	r.Images++
	r.Acks = len(acks)
	r.Back = max(r.Back, back)
}

// returnedAcks measures a process kill and a power loss under load, for several intervals D.
func (o Options) returnedAcks() (report.Section, error) {
	s := report.Section{Title: "Acks that a crash undoes", Table: report.Table{
		Columns: []string{"crash", commitKey, "acks", "most undone", "mean", "oldest undone", "promised", "kept"},
	}}
	plot := report.Plot{Title: "Age of the oldest undone ack", X: commitKey, Y: "ms", LogX: true, LogY: true}
	var all []Returned
	for _, ms := range pick(o, []int{100}, []int{10, 100, 1000, 3000}) {
		d := time.Duration(ms) * time.Millisecond
		for _, crash := range []func(time.Duration) (Returned, error){o.killed, o.powerCut} {
			r, err := crash(d)
			if err != nil {
				return s, err
			}
			all = append(all, r)
			kept := "yes"
			if !r.Kept() {
				kept = "NO"
			}
			s.Table.Add(r.Crash, ms, r.Acks, r.Back, r.Mean, r.Oldest, r.Promised, kept)
			plot.Add(r.Crash, report.Milliseconds(d), report.Milliseconds(r.Oldest))
			plot.Add(r.Crash+", promised", report.Milliseconds(d), report.Milliseconds(r.Promised))
		}
	}
	s.Data = all
	s.Plots = []report.Plot{plot}
	s.Notes = []string{
		"Guarantee: a kill undoes at most the acks since the last complete tick began, which is " +
			"two ticks plus the duration of one. A power loss undoes at most the acks of the " +
			"last commit interval and tick interval, plus the duration of a sync and a tick.",
		"A power loss is simulated from a record of all writes and syncs to the real files. " +
			"One image contains only synced data; in the others a random part of the unsynced " +
			"data survives.",
		"The benchmark reads the clock before it kills the process, so ages are overstated by " +
			"the time the kill takes.",
	}
	return s, nil
}

// crashRun returns how long traffic runs before a crash, for the commit interval d.
func (o Options) crashRun(d time.Duration) time.Duration {
	return pick(o, 500*time.Millisecond, 1500*time.Millisecond) + d + d/2
}

// killed runs traffic in another process, kills it with SIGKILL, and counts the undone acks.
func (o Options) killed(d time.Duration) (r Returned, err error) {
	o.Progress("kill a process, commit %v", d)
	r = Returned{Crash: "kill", Interval: d}
	if o.Child == nil {
		return r, errors.New("bench: Options.Child is not set, so there is no process to kill")
	}
	dir, err := os.MkdirTemp(o.Dir, "kill-")
	if err != nil {
		return r, err
	}
	defer os.RemoveAll(dir)
	data := filepath.Join(dir, "data")
	child := o.Child(data, d)
	pipe, err := child.StdoutPipe()
	if err != nil {
		return r, err
	}
	child.Stderr = os.Stderr
	if err := child.Start(); err != nil {
		return r, err
	}

	seen := acksSeen{acks: map[messageID]int64{}}
	first, ended := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(ended)
		seen.readFrom(pipe, first)
	}()
	select {
	case <-first:
	case <-ended:
		return r, fmt.Errorf("bench: the child process exited before it was killed: %w",
			errors.Join(errors.New("no ack"), child.Wait()))
	}

	time.Sleep(o.crashRun(d))
	crash := time.Now().UnixNano()
	if err := child.Process.Kill(); err != nil {
		return r, err
	}
	<-ended
	child.Wait() // the error only reports the kill

	again, err := delivered(data, engine.Options{})
	if err != nil {
		return r, err
	}
	r.countUndone(seen.acks, crash, again)
	r.TookPart = tickAllowance
	r.Promised = 2*tickOf(d) + r.TookPart
	return r, nil
}

// tickAllowance is the assumed upper bound on a tick plus the kill, because a killed process cannot
// report how long its last tick took.
const tickAllowance = 50 * time.Millisecond

// tickOf returns the committer's default tick interval for the commit interval d.
func tickOf(d time.Duration) time.Duration { return min(d, tickTime) }

// powerCut records an engine's file operations, then examines the disk images that a power loss
// could leave.
func (o Options) powerCut(d time.Duration) (r Returned, err error) {
	o.Progress("cut the power, commit %v", d)
	r = Returned{Crash: "power loss", Interval: d}
	dir, err := os.MkdirTemp(o.Dir, "power-")
	if err != nil {
		return r, err
	}
	defer os.RemoveAll(dir)
	data := filepath.Join(dir, "data")
	files := tap.Recording(vfs.OS{})
	world := env.OS().WithFS(files)
	if o.injectFaults != nil {
		world = env.OS().WithFS(o.injectFaults(files))
	}

	var slow delays
	promised := func() time.Duration { return d + tickOf(d) + 2*slow.longest() + time.Millisecond }
	e, err := engine.Private.Open(data, engine.Options{
		Env: world, CommitInterval: d,
		Listener: func(v engine.Event) { slow.add(persistTime(v)) },
	})
	if err != nil {
		return r, err
	}
	seen := acksSeen{acks: map[messageID]int64{}}
	wait, stop, err := load.Background(trafficSpec, e, trafficTopic, load.Hooks{Acked: func(m *engine.Delivery) {
		seen.add(messageID{m.Partition, m.Offset}, time.Now().UnixNano())
	}})
	if err != nil {
		return r, errors.Join(err, e.Close())
	}

	// The run must outlast the promised window, or it could not detect a violation. If this loop
	// wakes late, the machine has stalled, which delays the committer as well.
	for begin := time.Now(); time.Since(begin) < max(o.crashRun(d), 2*promised()); {
		due := time.Now().Add(time.Millisecond)
		time.Sleep(time.Millisecond)
		slow.add(time.Since(due))
	}
	crash := slow.stop().UnixNano()
	acks := seen.snapshot() // only these are known to precede the power loss
	cut, err := files.CutPower()
	stop()
	if err = errors.Join(err, wait(), e.Close()); err != nil {
		return r, err
	}
	r.TookPart = slow.longest()
	r.Promised = promised()

	images := []vfs.FS{cut.Least()}
	draw := chooser{rand.New(rand.NewPCG(1, uint64(d)))}
	for range pick(o, 2, 10) {
		images = append(images, cut.Image(draw))
	}
	for _, image := range images {
		again, err := delivered(data, engine.Options{Env: env.OS().WithFS(image)})
		if err != nil {
			return r, fmt.Errorf("after a power loss: %w", err)
		}
		r.countUndone(acks, crash, again)
	}
	return r, nil
}

// delays tracks the longest delay before a crash. It is safe for concurrent use.
type delays struct {
	mu    sync.Mutex
	max   time.Duration
	crash time.Time // zero until stop
}

// add records a delay that has just ended. Only the part before the crash counts.
func (s *delays) add(d time.Duration) {
	if d <= 0 {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.crash.IsZero() {
		d -= time.Since(s.crash)
	}
	s.max = max(s.max, d)
}

// stop sets the time of the crash to now, and returns it.
func (s *delays) stop() time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.crash = time.Now()
	return s.crash
}

func (s *delays) longest() time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.max
}

// persistTime returns the duration of a tick or consumer state sync, or 0 for other events.
func persistTime(v engine.Event) time.Duration {
	if c, ok := v.(event.Consumer); ok {
		switch c := c.Event.(type) {
		case committer.TickDone:
			return c.Took
		case committer.WrittenOut:
			return c.End.Sub(c.Start)
		}
	}
	return 0
}

// chooser decides at random which unsynced data survives a power loss.
type chooser struct{ *rand.Rand }

func (c chooser) Choose(n int) int { return c.IntN(n) }
