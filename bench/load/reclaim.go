package load

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"time"

	"narad/bench/report"
)

// ReclaimOptions configure Reclaim.
type ReclaimOptions struct {
	Dir      string   // for data directories
	Narad    string   // path of the narad binary
	Args     []string // additional arguments for it
	Spec     Spec     // the clients and their messages; Mode and the durations are ignored
	Bytes    int64    // payload to send through each topic
	Kills    int      // how often the server is killed meanwhile, at even intervals of the payload
	Progress func(format string, args ...any)
}

// ReclaimResult holds the measurements of one topic. Sizes are in bytes.
type ReclaimResult struct {
	DeleteAcked bool    `json:"delete_acked"`
	Acked       float64 `json:"acked_per_second"` // including the time that restarts took
	Peak        int64   `json:"peak_bytes"`       // of the whole data directory
	Idle        int64   `json:"idle_bytes"`       // of the whole data directory, afterwards
	Partitions  int64   `json:"idle_partition_bytes"`
	Account     Account `json:"account"`
}

const (
	reclaimTopic = "reclaim"
	diskPoll     = 100 * time.Millisecond
	// reclaimLimit is how long an idle topic gets to free its segments.
	reclaimLimit = 30 * time.Second
)

// Reclaim sends the same load through a topic that deletes acked messages and through an ordinary
// one, each on a new server. The data of its section is a list of [ReclaimResult].
func Reclaim(o ReclaimOptions) ([]report.Section, error) {
	o.Spec.Mode = Full
	if err := o.Spec.Validate(); err != nil {
		return nil, err
	}
	o.Spec = o.Spec.withDefaults()
	section := report.Section{
		Title: fmt.Sprintf("%d MB through a topic that deletes acked messages, with %d kills", o.Bytes/1e6, o.Kills),
	}
	section.Table.Columns = []string{
		"topic", "messages a second", "ratio", "peak MB", "idle MB", "idle partitions MB", "lost",
	}

	var results []ReclaimResult
	for _, name := range []string{"ordinary", "delete-acked"} {
		o.Progress("%s topic", name)
		arm := reclaimArm{ReclaimOptions: o, dir: filepath.Join(o.Dir, name)}
		arm.result.DeleteAcked = name == "delete-acked"
		if err := errors.Join(arm.run(), os.RemoveAll(arm.dir)); err != nil {
			return []report.Section{section}, err
		}
		r := arm.result
		results = append(results, r)
		mb := func(n int64) string { return fmt.Sprintf("%.1f", float64(n)/1e6) }
		section.Table.Add(name, fmt.Sprintf("%.0f", r.Acked), report.Ratio(r.Acked/results[0].Acked),
			mb(r.Peak), mb(r.Idle), mb(r.Partitions), r.Account.lost())
		section.Data = results
	}
	return []report.Section{section}, nil
}

// reclaimArm is the run of one topic.
type reclaimArm struct {
	ReclaimOptions
	dir    string
	server *Server // nil while it is down
	runner runner
	result ReclaimResult
}

func (a *reclaimArm) run() (err error) {
	a.runner.s, a.runner.topic = a.Spec, reclaimTopic
	defer func() {
		if a.server != nil {
			err = errors.Join(err, a.server.Stop())
		}
	}()
	if err := a.start(); err != nil {
		return err
	}
	if err := a.createTopic(); err != nil {
		return err
	}

	messages := a.Bytes / int64(a.Spec.Size)
	began := time.Now()
	for i := range a.Kills {
		if err := a.sendAndKill(messages * int64(i+1) / int64(a.Kills+1)); err != nil {
			return err
		}
	}
	wait, abandon, err := a.runner.startFull()
	if err != nil {
		return err
	}
	stuck := a.awaitAccepted(messages)
	a.runner.phase.produce.Store(false)
	a.result.Acked = float64(a.runner.history.settled.Load()) / time.Since(began).Seconds()
	if stuck == nil {
		stuck = a.awaitIdle()
	}
	a.runner.phase.consume.Store(false)
	abandon()
	if err := errors.Join(wait(), stuck); err != nil {
		return err
	}

	a.result.Account = a.runner.history.account(true)
	a.result.Idle = treeSize(a.dir)
	a.result.Partitions = treeSize(filepath.Join(a.dir, "topics"))
	return a.result.Account.err()
}

func (a *reclaimArm) start() (err error) {
	if a.server, err = StartNarad(a.Narad, a.dir, a.Args...); err != nil {
		return err
	}
	a.runner.t = &remote{server: a.server, hosts: []string{a.server.Host}}
	// A server that is still recovering is healthy, but closes each connection after one response.
	return a.server.process.Await(func() error {
		_, _, err := a.server.call(http.MethodGet, "/readyz", nil)
		return err
	})
}

func (a *reclaimArm) createTopic() error {
	if err := a.server.createTopic(reclaimTopic, a.Spec.Partitions, a.Spec.Tracked); err != nil {
		return err
	}
	body := fmt.Appendf(nil, `{"delete_acked":%t}`, a.result.DeleteAcked)
	_, _, err := a.server.call(http.MethodPatch, "/v1/topics/"+reclaimTopic, body)
	return err
}

// sendAndKill runs the load until n messages have been accepted, and then kills and restarts the
// server under it.
func (a *reclaimArm) sendAndKill(n int64) error {
	r := &a.runner
	wait, abandon, err := r.startFull()
	if err != nil {
		return err
	}
	stuck := a.awaitAccepted(n)
	killed := a.server.process.Kill()
	a.server = nil
	r.phase.produce.Store(false)
	r.phase.consume.Store(false)
	abandon()
	broken := wait() // expected after a kill, unless it had stopped the load before
	if stuck != nil || killed != nil {
		return errors.Join(stuck, killed, broken)
	}

	r.history.unanswered.Add(r.history.sending.Swap(0) * int64(a.Spec.Batch))
	// An ack without a response may have been applied, and must not stay in the producers' window.
	for _, c := range r.cs {
		for _, m := range c.leased {
			r.history.ack(m.id)
		}
	}
	return a.start()
}

func (a *reclaimArm) awaitAccepted(n int64) error {
	h := &a.runner.history
	last, since := int64(-1), time.Now()
	for accepted := h.accepted.Load(); accepted < n; accepted = h.accepted.Load() {
		if accepted != last {
			last, since = accepted, time.Now()
		} else if time.Since(since) > stuckLimit {
			return fmt.Errorf("load: no message was accepted for %v, after %d of which %d were acked",
				stuckLimit, accepted, h.settled.Load())
		}
		a.watchDisk()
	}
	return nil
}

// awaitIdle waits until the topic has no backlog and, for at most reclaimLimit, until it has freed
// its segments. The history cannot tell: after a kill it also counts messages that had no response.
func (a *reclaimArm) awaitIdle() error {
	for began := time.Now(); ; a.watchDisk() {
		backlog, size, err := a.describe()
		if err != nil {
			return err
		}
		h := &a.runner.history
		sent := h.sending.Load() == 0 && backlog == 0
		freed := size == 0 || !a.result.DeleteAcked || time.Since(began) > reclaimLimit
		if sent && freed && *h.account(true).Lost == 0 {
			return nil
		}
		if time.Since(began) > stuckLimit {
			if backlog > 0 {
				return fmt.Errorf("load: %d messages were not consumed", backlog)
			}
			return nil // the account shows the loss
		}
	}
}

// describe returns the topic's unacked messages and the size of its segments.
func (a *reclaimArm) describe() (backlog, size int64, err error) {
	_, body, err := a.server.call(http.MethodGet, "/v1/topics/"+reclaimTopic, nil)
	if err != nil {
		return 0, 0, err
	}
	var topic struct {
		Partitions []struct {
			Waiting int64 `json:"waiting_messages"`
			Leased  int64 `json:"leased_messages"`
			Size    int64 `json:"size_bytes"`
		} `json:"partition_stats"`
	}
	err = json.Unmarshal(body, &topic)
	for _, p := range topic.Partitions {
		backlog += p.Waiting + p.Leased
		size += p.Size
	}
	return backlog, size, err
}

// watchDisk pauses, and updates the peak.
func (a *reclaimArm) watchDisk() {
	time.Sleep(diskPoll)
	a.result.Peak = max(a.result.Peak, treeSize(a.dir))
}

// treeSize adds up the files below dir, except those that vanish meanwhile.
func treeSize(dir string) (bytes int64) {
	_ = filepath.WalkDir(dir, func(_ string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return nil
		}
		if info, err := entry.Info(); err == nil {
			bytes += info.Size()
		}
		return nil
	})
	return bytes
}
