//go:build integration

package systemtest

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"narad/client"
	"narad/server/backup"
	"narad/server/backup/messagefile"
)

// backups takes one backup or export after another while chains of jobs run, and judges each against
// their history (MSG-12).
type backups struct {
	*chains
	taking sync.WaitGroup
	taken  []*takenBackup // guarded by taking
}

// takenBackup is a backup, or an export of the chains' lasting topics, that has succeeded.
type takenBackup struct {
	dir                   string
	isExport              bool
	began, instant, ended time.Duration
	lines                 map[string][]*messagefile.Line // by topic
}

func (b *takenBackup) String() string {
	return fmt.Sprintf("%s (%v to %v, instant %v)", filepath.Base(b.dir), b.began, b.ended, b.instant)
}

// startBackups does nothing without the feature. Call finish once the faults are over.
func (r *run) startBackups() (finish func()) {
	if !r.plan.has("backups") {
		return func() {}
	}
	b := &backups{chains: r.startChains()}
	b.taking.Go(func() {
		for r.loading.Load() && !r.gaveUp.Load() {
			time.Sleep(time.Second + rand.N(4*time.Second))
			b.take(rand.IntN(4) == 0)
		}
	})
	return func() {
		b.taking.Wait()
		if !r.gaveUp.Load() {
			b.take(false)
		}
		b.finish()
		for _, taken := range b.taken {
			b.judge(taken)
		}
		r.save("chains.txt", b.write)
		if r.plan.has("restores") && !r.gaveUp.Load() {
			b.restoreOne()
		}
	}
}

// balancer sends each request to any node, as a load balancer would. Its delays give the jobs time
// to move between two requests, and the topics time to remove them.
type balancer struct {
	r    *run
	slow time.Duration // the longest delay
	// stalls has a token for each request that may take longer than a topic needs to remove a job.
	stalls chan struct{}
	// lose, unless it is nil, says whether a request's response gets lost.
	lose func(*http.Request) bool
}

var errLost = errors.New("the response was lost")

func (t balancer) RoundTrip(req *http.Request) (*http.Response, error) {
	isHold := strings.HasPrefix(req.URL.Path, "/v1/holds/")
	if !isHold {
		time.Sleep(rand.N(t.slow + 1))
	}
	if req.URL.Query().Has("stored_from") && req.URL.Query().Get("limit") != "" && rand.IntN(4) == 0 {
		select {
		case <-t.stalls:
			time.Sleep(8 * time.Second)
		default:
		}
	}
	req = req.Clone(req.Context())
	req.URL.Host = t.r.any().name
	resp, err := byName{t.r}.RoundTrip(req)
	if err == nil && t.lose != nil && t.lose(req) {
		resp.Body.Close()
		return nil, errLost
	}
	return resp, err
}

// connect returns the cluster as a command with the given number of attempts sees it.
func (t balancer) connect(attempts int) *backup.Cluster {
	o := client.Options{Attempts: attempts, HTTP: &http.Client{Transport: t}}
	if t.r.plan.has("users") {
		o.Username, o.Password = "admin", rootPassword
	}
	return &backup.Cluster{
		Client: must(client.New("http://balancer", o)), Wait: backup.DefaultWait,
		Note: func(format string, args ...any) { t.r.note("backup: "+format, args...) },
	}
}

// take takes a backup or an export. It must succeed unless a fault gets in its way.
func (b *backups) take(isExport bool) {
	front := balancer{r: b.run, slow: 200 * time.Millisecond >> rand.N(6), stalls: make(chan struct{}, 1)}
	if rand.IntN(2) == 0 {
		front.stalls <- struct{}{}
	}
	c := front.connect(4)
	defer c.Client.Close()
	var removal string
	note := c.Note
	c.Note = func(format string, args ...any) {
		if text := fmt.Sprintf(format, args...); strings.Contains(text, "removing finished messages") {
			removal = text
		}
		note(format, args...)
	}

	t := &takenBackup{isExport: isExport, began: b.now()}
	t.dir = filepath.Join(b.scratch, fmt.Sprint("backup-", t.began.Milliseconds()))
	origin := time.Now().Add(-t.began)
	var instant time.Time
	var err error
	if isExport {
		var result backup.Exported
		result, err = c.Export(context.Background(), backup.Export{Topics: lastingChainTopics, Path: t.dir})
		if instant = result.Instant; len(result.Omissions) > 0 {
			err = fmt.Errorf("it is incomplete: %q", result.Omissions)
		}
	} else {
		var saved backup.Summary
		saved, err = c.Backup(context.Background(), t.dir)
		instant = saved.Instant
	}
	t.instant, t.ended = instant.Add(-c.Skew()).Sub(origin), b.now()
	b.note("%v ends: %v", t, err)

	if removal != "" && !b.waive("backup repeats a round", b.disturbance(t, nil)) {
		b.violation("%v is not protected by its hold: %s", t, removal)
	}
	if err == nil {
		t.lines = readExports(t.dir)
		b.taken = append(b.taken, t)
		return
	}
	var routine []string
	if b.plan.has("routine") {
		routine = []string{"stop", "move", "join", "decommission"}
	}
	if !b.waive("backup failed", b.disturbance(t, routine)) {
		b.violation("%v has failed: %v", t, err)
	}
	if _, err := os.Stat(t.dir); err == nil && !isExport {
		b.violation("%v has failed, and left its directory", t)
	}
}

// disturbance returns a fault during a backup, or one whose damage may last. It ignores some causes.
func (b *backups) disturbance(t *takenBackup, ignored []string) string {
	for _, f := range b.during(t.began-time.Second, t.ended) {
		if !slices.Contains(ignored, f.Cause) {
			return f.Cause
		}
	}
	return causeAmong(b.during(0, t.ended), "", divergences)
}

// readExports returns the lines of each file in a directory, by topic.
func readExports(dir string) map[string][]*messagefile.Line {
	lines := map[string][]*messagefile.Line{}
	for _, path := range must(filepath.Glob(filepath.Join(dir, "*.jsonl"))) {
		topic := strings.TrimSuffix(filepath.Base(path), ".jsonl")
		f := must(os.Open(path))
		lines[topic] = nil
		for in := messagefile.NewReader(f); ; {
			line, err := in.Next()
			if err == io.EOF {
				break
			}
			lines[topic] = append(lines[topic], must(line, err))
		}
		check(f.Close())
	}
	return lines
}

// judge checks the invariants B1 to B4 of package backup.
func (b *backups) judge(t *takenBackup) {
	saved, latestStep := map[chainJob]bool{}, map[int]int{}
	for topic, lines := range t.lines {
		if !strings.HasPrefix(topic, "chain-") || topic == chainClock {
			continue
		}
		for _, line := range lines {
			j := chainJobOf(topic, []byte(line.Payload))
			saved[j], latestStep[j.chain] = true, max(latestStep[j.chain], j.step+1)
		}
	}
	loss := b.lossBefore(t.ended)

	for j, h := range b.jobs {
		isOpen := h.accepted < t.instant && h.ackSent > t.instant
		deleted, isDeleted := b.deleted[j.topic]
		switch {
		case !isOpen || saved[j]:
		case j.topic == chainEvents && b.isFanoutOnly:
		case t.isExport && strings.HasPrefix(j.topic, chainReply):
		case isDeleted && deleted < t.ended && latestStep[j.chain] > j.step: // its work has gone on
		case !b.waive("backup lacks a job", loss):
			b.violation("%v lacks %+v, which was open at its instant: %+v", t, j, *h)
		}

		if !saved[j] || h.acked >= t.began || h.mayBeStoredTwice {
			continue
		}
		// Only a job that a worker gets again was open again. Or it is lost before that.
		cause := loss
		if h.delivered > h.acked {
			cause = b.firstFault(t.ended)
		}
		if !b.waive("backup has a finished job", cause) {
			b.violation("%v has %+v, which had finished before it began: %+v", t, j, *h)
		}
	}
	if loss == "" {
		b.judgeFamily(t, saved)
	}
	if b.lossBefore(forever) == "" { // or else the history's offsets may be those of later logs
		b.judgeOrder(t)
	}
}

// lossBefore returns a fault that the guarantees allow to destroy messages, or "".
func (b *backups) lossBefore(end time.Duration) string {
	return causeAmong(b.during(0, end), "", append([]string{"forget"}, divergences...))
}

// firstFault returns the first fault before a time that can undo an ack or repeat a message, or "".
func (b *backups) firstFault(before time.Duration) string {
	for _, f := range b.during(0, before) {
		if !b.plan.has("routine") && historyKinds[f.Cause] != "" {
			return f.Cause
		}
	}
	return ""
}

// judgeFamily checks that a message of the parent is in the file of each child that had not finished
// it, or in none. A fanout-only parent has none, since both children get all.
func (b *backups) judgeFamily(t *takenBackup, saved map[chainJob]bool) {
	for j := range saved {
		if j.topic != chainEvents && j.topic != chainMail && j.topic != chainLater {
			continue
		}
		if j.topic == chainEvents && b.isFanoutOnly {
			b.violation("%v has %+v in a fanout-only parent", t, j)
		}
		for _, j.topic = range []string{chainMail, chainLater} {
			if h := b.jobs[j]; !saved[j] && (h == nil || h.ackSent > t.instant) {
				b.violation("%v has a message of %s, but not %+v", t, chainEvents, j)
			}
		}
	}
}

// judgeOrder checks that the ordered topic's file has no gap within a key.
func (b *backups) judgeOrder(t *takenBackup) {
	first, last, saved := map[int]int64{}, map[int]int64{}, map[int64]bool{}
	for _, line := range t.lines[chainKeyed] {
		key := chainJobOf(chainKeyed, []byte(line.Payload)).chain % 2
		if _, found := first[key]; !found {
			first[key] = line.Offset
		}
		last[key], saved[line.Offset] = line.Offset, true
	}
	for j, h := range b.jobs {
		key := j.chain % 2
		if j.topic == chainKeyed && first[key] < h.offset && h.offset < last[key] && !saved[h.offset] {
			b.violation("%v skips %+v at offset %d within its key", t, j, h.offset)
		}
	}
}

func (b *backups) write(w io.Writer) {
	for _, t := range b.taken {
		fmt.Fprintln(w, t)
	}
	var lines []string
	for j, h := range b.jobs {
		lines = append(lines, fmt.Sprintf("chain %2d step %3d in %s: %+v\n", j.chain, j.step, j.topic, *h))
	}
	slices.Sort(lines)
	fmt.Fprint(w, strings.Join(lines, ""))
}
