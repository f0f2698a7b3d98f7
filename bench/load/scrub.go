package load

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"time"

	"narad/engine/private"
	"narad/internal/statefile"
)

// ScrubOptions configure [MeasureScrub].
type ScrubOptions struct {
	Narad string // the binary
	Dir   string // for the server's data
	Load  Spec   // its Duration is that of each run
	Pairs int    // of runs, one with a scrub and one without
	// IdleBytes is the size of the idle topic. A pass over it must outlast a run.
	IdleBytes int
	Progress  func(format string, args ...any)
}

// ScrubCost is what a scrub at its default rate costs a server.
type ScrubCost struct {
	// Without and With are the load's messages per second, for each pair of runs.
	Without []float64 `json:"without"`
	With    []float64 `json:"with"`
	// The other fields describe one whole pass on a server that does nothing else.
	ReadBytes   int64   `json:"read_bytes"`
	Seconds     float64 `json:"seconds"`
	MemoryBytes int64   `json:"memory_bytes"` // what it adds to the peak resident size
	Opened      int     `json:"opened_partitions"`
}

// Slowdown returns the median share of the load's rate that a pair has lost to the scrub.
func (c ScrubCost) Slowdown() float64 {
	var lost []float64
	for i := range c.With {
		lost = append(lost, 1-c.With[i]/c.Without[i])
	}
	slices.Sort(lost)
	return (lost[len(lost)/2] + lost[(len(lost)-1)/2]) / 2
}

const idlePartitions = 64

// MeasureScrub fills an idle topic, scrubs it once, and then runs a load with and without a scrub.
// Each step has a new process, in which all partitions are closed at first. It needs Linux.
func MeasureScrub(o ScrubOptions) (cost ScrubCost, err error) {
	withServer := func(do func(*Server) error) error {
		// The server would otherwise continue the pass that the last one has begun.
		if err := os.RemoveAll(filepath.Join(o.Dir, statefile.ScrubName)); err != nil {
			return err
		}
		s, err := StartNarad(o.Narad, o.Dir)
		if err != nil {
			return err
		}
		return errors.Join(do(s), s.Stop())
	}
	o.Progress("filling and scrubbing an idle topic")
	fill := func(s *Server) error { return s.fillIdle(o.IdleBytes) }
	for _, step := range []func(*Server) error{fill, cost.measurePass, cost.subtractIdling} {
		if err := withServer(step); err != nil {
			return cost, err
		}
	}

	for pair := range o.Pairs {
		var rates [2]float64
		for _, scrubs := range []int{pair % 2, 1 - pair%2} { // so that a drift favours neither
			err := withServer(func(s *Server) (err error) {
				rates[scrubs], err = s.rateOf(o.Load, scrubs == 1)
				return err
			})
			if err != nil {
				return cost, err
			}
		}
		cost.Without, cost.With = append(cost.Without, rates[0]), append(cost.With, rates[1])
		o.Progress("pair %d: %.0f messages/s without a scrub, %.0f with one", pair+1, rates[0], rates[1])
	}
	return cost, nil
}

// fillIdle stores messages that nobody consumes. A pass reads their topic before that of a load.
func (s *Server) fillIdle(bytes int) error {
	spec := Spec{Batch: drainBatch}.withDefaults()
	spec.Messages = bytes / spec.Size
	r := &runner{s: spec, t: &remote{server: s}, topic: "idle"}
	if err := s.CreateTopic(r.topic, idlePartitions); err != nil {
		return err
	}
	err := r.fill(spec)
	s.AwaitIdle(idleLimit)
	return err
}

// measurePass scrubs an idle server.
func (c *ScrubCost) measurePass(s *Server) error {
	if err := s.beginScrub(); err != nil {
		return err
	}
	var pass *private.ScrubPass
	peak, open, err := s.watch(func(status private.ScrubStatus) bool {
		pass = status.Last
		return pass != nil
	})
	if err != nil {
		return err
	}
	if pass.Partitions != idlePartitions || pass.Damaged+pass.Unread > 0 {
		return fmt.Errorf("load: the scrub has ended with %+v", *pass)
	}
	c.ReadBytes, c.Seconds = pass.Bytes, float64(pass.EndedMs-pass.StartedMs)/1000
	c.MemoryBytes, c.Opened = peak, open
	return nil
}

// subtractIdling takes off what a server uses in the same time without a scrub. Its heap grows even
// then, since it collects no garbage until there is much of it.
func (c *ScrubCost) subtractIdling(s *Server) error {
	began := time.Now()
	peak, open, err := s.watch(func(private.ScrubStatus) bool { return time.Since(began).Seconds() >= c.Seconds })
	c.MemoryBytes, c.Opened = max(c.MemoryBytes-peak, 0), c.Opened-open
	return err
}

// watch polls the scrub's status until done returns true. It returns the largest resident size that
// the process has had, in bytes, and how many partitions are open.
func (s *Server) watch(done func(private.ScrubStatus) bool) (peak int64, open int, _ error) {
	for ended := false; !ended; {
		time.Sleep(time.Second)
		status, err := s.scrubStatus()
		if err != nil {
			return 0, 0, err
		}
		ended = done(status)
	}
	usage, err := UsageOf(s.process.Pid())
	if err != nil {
		return 0, 0, err
	}
	_, metrics, err := s.call(http.MethodGet, "/metrics", nil)
	if err != nil {
		return 0, 0, err
	}
	open, err = numberAfter("narad_open_partition_logs", metrics)
	return usage.Peak, open, err
}

// rateOf runs a load, and deletes its topic. If scrubs is set, a pass runs throughout.
func (s *Server) rateOf(spec Spec, scrubs bool) (float64, error) {
	spec = spec.withDefaults()
	r := &runner{s: spec, t: &remote{server: s}, topic: "load"}
	if err := s.CreateTopic(r.topic, spec.Partitions); err != nil {
		return 0, err
	}
	if scrubs {
		if err := s.beginScrub(); err != nil {
			return 0, err
		}
	}
	result, err := r.full()
	if err != nil {
		return 0, err
	}
	if status, err := s.scrubStatus(); err != nil || scrubs != (status.Running != nil) {
		return 0, errors.Join(err, errors.New("load: the scrub did not last exactly as long as it should"))
	}
	_, _, err = s.call(http.MethodDelete, "/v1/topics/"+r.topic, nil)
	s.AwaitIdle(idleLimit)
	return result.Messages(), err
}

func (s *Server) beginScrub() error {
	_, _, err := s.call(http.MethodPost, "/v1/cluster/scrub", nil)
	return err
}

func (s *Server) scrubStatus() (private.ScrubStatus, error) {
	var list struct {
		Members [1]struct {
			Status struct{ Scrub private.ScrubStatus } `json:"node_status"`
		}
	}
	_, reply, err := s.call(http.MethodGet, "/v1/cluster/members?detail=true", nil)
	if err == nil {
		err = json.Unmarshal(reply, &list)
	}
	return list.Members[0].Status.Scrub, err
}

// numberAfter returns the integer on the line of text that begins with name.
func numberAfter(name string, text []byte) (int, error) {
	match := regexp.MustCompile(`(?m)^` + name + `\s+(\d+)`).FindSubmatch(text)
	if match == nil {
		return 0, fmt.Errorf("load: the server does not report %s", name)
	}
	return strconv.Atoi(string(match[1]))
}
