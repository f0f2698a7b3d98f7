package load

import (
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"time"

	"narad/bench/report"
)

// CompareOptions configure a benchmark whose two arms run alternately.
type CompareOptions struct {
	Dir      string        // for data directories
	Narad    string        // path of the narad binary
	Args     []string      // additional arguments for it
	Rounds   int           // how often each arm runs
	Duration time.Duration // of one run
	Progress func(format string, args ...any)
}

// RetriesOptions configure Retries.
type RetriesOptions struct {
	CompareOptions
	Delayed int // number of delayed messages; 0 skips that comparison
}

// Titles of the sections that Retries returns. The data of each is a list of [Comparison].
const (
	trackedTitle = "Tracked topics compared with plain ones"
	restartTitle = "A restart with delayed messages compared with none"
	delayedTitle = "Throughput with delayed messages compared with none"
)

// What a restart is compared with, as [Comparison.Of].
const (
	EmptyLog = "against an empty topic"
	AckedLog = "against as many acked messages"
)

// Comparison is one figure of two arms that ran alternately. All values are medians over the
// rounds.
type Comparison struct {
	Figure Figure       `json:"figure"`
	Of     string       `json:"of"` // the load or the moment
	Base   report.Ratio `json:"base"`
	Other  report.Ratio `json:"other"`
	Ratio  report.Ratio `json:"ratio"` // the median of each round's Other ÷ Base
}

// Figure names what a [Comparison] measures.
type Figure string

// The figures.
const (
	Throughput  Figure = "messages a second"
	CPU         Figure = "CPU µs per message"
	RestartTime Figure = "ms until the first delivery"
	Memory      Figure = "resident MB"
)

// figures collects the measurements of two arms. Arm 0 is the base, and arm 1 the other.
type figures struct {
	order  []Comparison // only Figure and Of are set
	values map[Comparison]*[2][]float64
}

func (s *figures) add(arm int, f Figure, of string, value float64) {
	key := Comparison{Figure: f, Of: of}
	if s.values[key] == nil {
		s.order = append(s.order, key)
		s.values[key] = new([2][]float64)
	}
	s.values[key][arm] = append(s.values[key][arm], value)
}

func (s *figures) addResult(arm int, r Result) {
	of := fmt.Sprintf("HTTP, %d clients", r.Spec.Clients)
	if r.Embedded {
		of = fmt.Sprintf("embedded, %d clients", r.Spec.Clients)
	}
	if r.Spec.Batch > 1 {
		of += fmt.Sprintf(", batches of %d", r.Spec.Batch)
	}
	s.add(arm, Throughput, of, r.Acked)
	s.add(arm, CPU, of, r.CPU)
}

// compare runs two arms alternately. Each goes first in every other round.
func (o CompareOptions) compare(
	title string, arms [2]string, run func(arm int, s *figures) error,
) (report.Section, error) {
	section := report.Section{Title: title}
	section.Table.Columns = []string{"", "figure", arms[0], arms[1], "ratio"}
	s := figures{values: map[Comparison]*[2][]float64{}}
	for round := range o.Rounds {
		for _, arm := range []int{round % 2, 1 - round%2} {
			o.Progress("round %d of %d: %s", round+1, o.Rounds, arms[arm])
			if err := run(arm, &s); err != nil {
				return section, err
			}
		}
	}

	var all []Comparison
	for _, c := range s.order {
		base, other := s.values[c][0], s.values[c][1]
		ratios := make([]float64, o.Rounds)
		for i := range ratios {
			ratios[i] = other[i] / base[i]
		}
		c.Base = median(base)
		c.Other = median(other)
		c.Ratio = median(ratios)
		section.Table.Add(c.Of, string(c.Figure), c.Base, c.Other, c.Ratio)
		all = append(all, c)
	}
	section.Data = all
	return section, nil
}

func median(values []float64) report.Ratio { return report.Ratio(report.Median(values)) }

// flows returns the produce-consume-ack loads that are compared.
func (o RetriesOptions) flows() []Spec {
	return []Spec{
		{Mode: Full, Clients: 64, Duration: o.Duration},
		{Mode: Full, Clients: 16, Batch: 100, Size: 256, Duration: o.Duration},
	}
}

// Retries measures what tracking costs, and what a large number of delayed messages costs.
func Retries(o RetriesOptions) ([]report.Section, error) {
	tracked, err := o.compare(trackedTitle, [2]string{"plain", "tracked"}, o.trackedArm)
	if err != nil || o.Delayed == 0 {
		return []report.Section{tracked}, err
	}
	delayed, err := o.delayed()
	return append([]report.Section{tracked}, delayed...), err
}

// trackedArm runs each flow on a new engine and a new server.
func (o RetriesOptions) trackedArm(arm int, s *figures) error {
	dir := filepath.Join(o.Dir, "flow")
	for _, spec := range o.flows() {
		spec.Tracked = arm == 1
		r, err := RunEmbedded(spec, dir)
		if err = errors.Join(err, os.RemoveAll(dir)); err != nil {
			return err
		}
		s.addResult(arm, r)
		err = o.serve(dir, func(server *Server) (err error) {
			r, err = RunServer(spec, server)
			return err
		})
		if err = errors.Join(err, os.RemoveAll(dir)); err != nil {
			return err
		}
		s.addResult(arm, r)
	}
	return nil
}

// serve runs a server on dir while use runs.
func (o CompareOptions) serve(dir string, use func(*Server) error) error {
	server, err := StartNarad(o.Narad, dir, o.Args...)
	if err != nil {
		return err
	}
	return errors.Join(use(server), server.Stop())
}

const (
	delayedTopic = "jobs"
	delayedPath  = "/v1/topics/" + delayedTopic
)

// delayed compares servers with one tracked topic each. It is empty, or has the same number of
// messages either acked or delayed.
func (o RetriesOptions) delayed() ([]report.Section, error) {
	empty := filepath.Join(o.Dir, "empty")
	acked := filepath.Join(o.Dir, "acked")
	delayed := filepath.Join(o.Dir, "delayed")
	fills := map[string]func(*Server) error{
		empty:   func(*Server) error { return nil },
		acked:   o.fillAcked,
		delayed: o.fillDelayed,
	}
	for dir, fill := range fills {
		if err := o.prepare(dir, fill); err != nil {
			return nil, err
		}
	}

	arms := [2]string{"none", report.Number(float64(o.Delayed)) + " delayed"}
	// Restarts come first, because the load changes how much of the log a start reads.
	restarts, err := o.compare(restartTitle, arms, func(arm int, s *figures) error {
		if arm == 1 {
			return o.restart(delayed, arm, s, EmptyLog, AckedLog)
		}
		return errors.Join(o.restart(empty, arm, s, EmptyLog), o.restart(acked, arm, s, AckedLog))
	})
	restarts.Notes = []string{
		"A restart is timed from the start of the process, after a graceful stop.",
		"Opening any partition verifies its newest segment, whether its messages are acked or delayed.",
	}
	if err != nil {
		return nil, err
	}

	dirs := [2]string{empty, delayed}
	flows, err := o.compare(delayedTitle, arms, func(arm int, s *figures) error {
		return o.serve(dirs[arm], func(server *Server) error { return o.delayedArm(server, arm, s) })
	})
	flows.Notes = []string{
		"The delayed messages are in the topic under load, with random delays of one to three days.",
	}
	return []report.Section{restarts, flows}, err
}

// prepare makes a data directory whose topic holds what fill produces, followed by a probe.
func (o RetriesOptions) prepare(dir string, fill func(*Server) error) error {
	return o.serve(dir, func(s *Server) error {
		if err := s.createTopic(delayedTopic, Spec{}.withDefaults().Partitions, true); err != nil {
			return err
		}
		return errors.Join(fill(s), s.putProbe())
	})
}

// delayedArm runs each flow on the prepared topic, and leaves a probe for the next start.
func (o RetriesOptions) delayedArm(server *Server, arm int, s *figures) error {
	if err := errors.Join(server.takeProbe(), server.awaitDelayed(o.delayedIn(arm))); err != nil {
		return err
	}
	for _, spec := range o.flows() {
		spec.topic = delayedTopic
		r, err := RunServer(spec, server)
		if err != nil {
			return err
		}
		s.addResult(arm, r)
	}
	s.add(arm, Memory, "after the load", server.residentMB())
	return server.putProbe()
}

// delayedIn returns the number of delayed messages in an arm.
func (o RetriesOptions) delayedIn(arm int) int {
	if arm == 0 {
		return 0
	}
	return o.Delayed
}

// restart measures one start on dir, and adds the figures to each of the comparisons.
func (o RetriesOptions) restart(dir string, arm int, s *figures, comparisons ...string) error {
	begin := time.Now()
	return o.serve(dir, func(server *Server) error {
		if err := server.takeProbe(); err != nil {
			return err
		}
		took := time.Since(begin)
		if err := server.awaitDelayed(o.delayedIn(arm)); err != nil {
			return err
		}
		server.AwaitIdle(idleLimit)
		for _, of := range comparisons {
			s.add(arm, RestartTime, of, report.Milliseconds(took))
			s.add(arm, Memory, of, server.residentMB())
		}
		return server.putProbe()
	})
}

// fillAcked produces and acks as many messages as fillDelayed produces.
func (o RetriesOptions) fillAcked(s *Server) error {
	o.Progress("producing and acking %d messages", o.Delayed)
	for left := int64(o.Delayed); left > 0; {
		r, err := RunServer(Spec{
			Mode: Drain, Clients: drainers, Batch: drainBatch, Size: MinSize,
			Messages: int(min(left, 1<<20)), topic: delayedTopic,
		}, s)
		if err != nil {
			return err
		}
		left -= r.Account.Accepted
	}
	return nil
}

// fillDelayed produces the delayed messages.
func (o RetriesOptions) fillDelayed(s *Server) error {
	const (
		batch     = 1000
		producers = 4
		dayMs     = 24 * 3600 * 1000
	)
	n := o.Delayed
	payload := newPayload(MinSize)
	o.Progress("producing %d delayed messages", n)
	var group clients
	for p := range producers {
		group.Go(func() {
			for first := p * batch; first < n; first += producers * batch {
				body := []byte(`{"messages":[`)
				for range min(batch, n-first) {
					body = fmt.Appendf(body, `{"payload":%s,"delay_ms":%d},`, payload, dayMs+rand.N(2*dayMs))
				}
				body = append(body[:len(body)-1], "]}"...)
				if _, _, err := s.call(http.MethodPost, delayedPath+"/produce/batch", body); err != nil {
					group.fail(err)
					return
				}
			}
		})
	}
	if err := group.wait(); err != nil {
		return err
	}
	return s.awaitDelayed(n)
}

// awaitDelayed waits until the topic reports n delayed messages.
func (s *Server) awaitDelayed(n int) error {
	for last, since := -1, time.Now(); ; time.Sleep(50 * time.Millisecond) {
		var topic struct {
			Delayed int `json:"delayed_messages"`
		}
		_, reply, err := s.call(http.MethodGet, delayedPath, nil)
		if err == nil {
			err = json.Unmarshal(reply, &topic)
		}
		switch {
		case err != nil || topic.Delayed == n:
			return err
		case topic.Delayed != last:
			last = topic.Delayed
			since = time.Now()
		case time.Since(since) > stuckLimit:
			return fmt.Errorf("load: %d messages are delayed instead of %d", last, n)
		}
	}
}

// putProbe produces the message that the next start delivers first.
func (s *Server) putProbe() error {
	_, _, err := s.call(http.MethodPost, delayedPath+"/produce", newPayload(0))
	return err
}

// takeProbe consumes and acks the probe, as soon as a server that is starting delivers it.
func (s *Server) takeProbe() error {
	for begin := time.Now(); time.Since(begin) < stuckLimit; time.Sleep(time.Millisecond) {
		status, reply, err := s.call(http.MethodGet, delayedPath+"/consume?wait=1s", nil)
		if status == http.StatusServiceUnavailable || status == http.StatusNoContent {
			continue
		}
		if err != nil {
			return err
		}
		got, err := messages(nil, reply)
		if err != nil || len(got) != 1 {
			return fmt.Errorf("load: expected the probe, but got %.500s", reply)
		}
		_, _, err = s.call(http.MethodPost, delayedPath+"/ack?receipt_handle="+string(got[0].handle), nil)
		return err
	}
	return errors.New("load: the probe was not delivered after a restart")
}
