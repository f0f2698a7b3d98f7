package load

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-json-experiment/json"

	"narad/bench/report"
	"narad/internal/testcluster"
)

const (
	// waitingEvery is how many jobs there are for each one that waits.
	waitingEvery = 300
	// jobDigits is the length of the number with which a job's body begins.
	jobDigits = 10
	// maxSQSBatchBytes is the limit of SQS on the bodies of one batch.
	maxSQSBatchBytes = 1 << 20
	// maxJobsAhead is how far the senders may be ahead of the receivers.
	maxJobsAhead = 2000
)

// ReclaimSQS sends o.Bytes through an SQS queue on three nodes while one job in 300 waits for an
// hour, with one copy and with three, and again with a node down. It fails unless every waiting job
// is delivered intact afterwards. Of o.Spec it uses Size and Clients, and it ignores o.Kills.
func ReclaimSQS(o ReclaimOptions) ([]report.Section, error) {
	const maxSize = maxSQSBatchBytes / sqsBatch
	if o.Spec.Size < jobDigits || o.Spec.Size > maxSize || o.Spec.Clients < 1 {
		return nil, fmt.Errorf("load: the size must be from %d to %d bytes, with at least one client",
			jobDigits, maxSize)
	}
	section := report.Section{
		Title: fmt.Sprintf("%d MB through an SQS queue on three nodes", o.Bytes/1e6),
		Notes: []string{"The peak is that of the fullest node's data directory, including its WAL. " +
			"It covers the return of a node that was down."},
	}
	section.Table.Columns = []string{"copies", "run", "messages a second", "ratio", "peak MB", "waiting jobs"}

	for _, copies := range []int{1, 3} {
		runs := []*waitingRun{
			{name: "no job waits"},
			{name: "some wait", someWait: true},
			{name: "some wait, a node is down", someWait: true, nodeDown: true},
		}
		for _, r := range runs {
			o.Progress("copies: %d; %s", copies, r.name)
			r.ReclaimOptions, r.copies = o, copies
			r.Dir = filepath.Join(o.Dir, "sqs")
			if err := errors.Join(r.run(), os.RemoveAll(r.Dir)); err != nil {
				return []report.Section{section}, err
			}
			section.Table.Add(strconv.Itoa(copies), r.name, report.Number(r.rate),
				report.Ratio(r.rate/runs[0].rate), fmt.Sprint(r.peak/1e6), strconv.Itoa(len(r.waiting)))
		}
	}
	return []report.Section{section}, nil
}

// waitingRun is one run of [ReclaimSQS], on a new cluster.
type waitingRun struct {
	ReclaimOptions
	name               string
	copies             int
	someWait, nodeDown bool

	cluster *testcluster.Cluster
	hosts   []string     // the SQS listeners of the nodes that stay up
	total   int64        // jobs to send
	claimed atomic.Int64 // jobs that a client has begun to send

	mu       sync.Mutex // guards the maps
	received map[int64]bool
	waiting  map[int64]string // receipt handles, by job

	rate float64 // jobs per second
	peak int64   // bytes
}

func (r *waitingRun) run() (err error) {
	r.total = max(1, r.Bytes/int64(r.Spec.Size*sqsBatch)) * sqsBatch
	r.received, r.waiting = map[int64]bool{}, map[int64]string{}
	r.cluster, err = testcluster.New(testcluster.Config{
		Binary: r.Narad, Dir: r.Dir, Nodes: 3, Env: []string{"NARAD_SQS_REPLICAS=" + strconv.Itoa(r.copies)},
	})
	if err != nil {
		return err
	}
	defer r.cluster.Close()
	if err := r.start(); err != nil {
		return err
	}
	defer r.watchDisks()()

	last := r.cluster.Nodes[2]
	if r.nodeDown {
		r.hosts = r.hosts[:2]
		if err := last.Kill(); err != nil {
			return err
		}
	}
	began := time.Now()
	var group clients
	for i := range r.Spec.Clients {
		group.Go(func() {
			if err := r.work(newFlowClient(r.hosts[i%len(r.hosts)])); err != nil {
				group.fail(err)
			}
		})
	}
	if err := group.wait(); err != nil {
		return err
	}
	r.rate = float64(r.total) / time.Since(began).Seconds()

	if r.nodeDown {
		if err := testcluster.StartAll(last); err != nil {
			return err
		}
	}
	if err := r.awaitHealthy(); err != nil {
		return err
	}
	return r.collectWaiting(newFlowClient(r.hosts[0]))
}

// start starts the nodes and creates the queue.
func (r *waitingRun) start() error {
	for _, n := range r.cluster.Nodes {
		host, err := FreePort()
		if err != nil {
			return err
		}
		r.hosts = append(r.hosts, host)
		n.Args = append(append(n.Args, "--sqs-addr", host), r.Args...)
	}
	if err := testcluster.StartAll(r.cluster.Nodes...); err != nil {
		return err
	}
	create := func() error { return newFlowClient(r.hosts[0]).createQueue(reclaimTopic) }
	if err := r.cluster.Nodes[0].Process().Await(create); err != nil {
		return err
	}
	return r.awaitHealthy()
}

func (r *waitingRun) awaitHealthy() error {
	first := r.cluster.Nodes[0]
	return first.Process().Await(func() error {
		return exec.Command(r.Narad, "cluster", "status", "--server", first.URL()).Run()
	})
}

// watchDisks updates r.peak until stop is called.
func (r *waitingRun) watchDisks() (stop func()) {
	var stopped atomic.Bool
	var watcher sync.WaitGroup
	watcher.Go(func() {
		for ; !stopped.Load(); time.Sleep(diskPoll) {
			for _, n := range r.cluster.Nodes {
				r.peak = max(r.peak, treeSize(n.Dir))
			}
		}
	})
	return func() {
		stopped.Store(true)
		watcher.Wait()
	}
}

// body returns a job's body, which is its number, repeated.
func (r *waitingRun) body(job int64) string {
	return strings.Repeat(fmt.Sprintf("%0*d", jobDigits, job), r.Spec.Size/jobDigits)
}

// work sends and receives until every job has been received.
func (r *waitingRun) work(c *flowClient) error {
	for last, since := int64(0), time.Now(); ; {
		r.mu.Lock()
		received := int64(len(r.received))
		r.mu.Unlock()
		switch {
		case received == r.total:
			return nil
		case received > last:
			last, since = received, time.Now()
		case time.Since(since) > stuckLimit:
			return fmt.Errorf("load: no job arrived for %v, after %d of %d", stuckLimit, received, r.total)
		}
		if r.claimed.Load()-received < maxJobsAhead {
			if err := r.send(c); err != nil {
				return err
			}
		}
		if err := r.handleJobs(c); err != nil {
			return err
		}
	}
}

// send sends the next batch, if any is left.
func (r *waitingRun) send(c *flowClient) error {
	end := r.claimed.Add(sqsBatch)
	var entries []string
	for job := end - sqsBatch; job < min(end, r.total); job++ {
		entries = append(entries, fmt.Sprintf(`{"Id":"%d","MessageBody":"%s"}`, job, r.body(job)))
	}
	return c.queueBatch("SendMessageBatch", entries)
}

// handleJobs receives a batch, and deletes each job or has it wait.
func (r *waitingRun) handleJobs(c *flowClient) error {
	jobs, err := r.receive(c)
	if err != nil {
		return err
	}
	var done, later []string
	r.mu.Lock()
	for job, handle := range jobs {
		r.received[job] = true
		if r.someWait && job%waitingEvery == 0 {
			r.waiting[job] = handle
			later = append(later, visibilityEntry(job, handle, time.Hour))
		} else {
			done = append(done, fmt.Sprintf(`{"Id":"%d","ReceiptHandle":%q}`, job, handle))
		}
	}
	r.mu.Unlock()
	return errors.Join(
		c.queueBatch("DeleteMessageBatch", done), c.queueBatch("ChangeMessageVisibilityBatch", later))
}

func visibilityEntry(job int64, handle string, d time.Duration) string {
	return fmt.Sprintf(`{"Id":"%d","ReceiptHandle":%q,"VisibilityTimeout":%d}`, job, handle, d/time.Second)
}

// receive returns the receipt handles of a batch, by job. A changed body is an error.
func (r *waitingRun) receive(c *flowClient) (map[int64]string, error) {
	response, err := c.queueCall("ReceiveMessage", `"WaitTimeSeconds":1,"MaxNumberOfMessages":10`)
	if err != nil {
		return nil, err
	}
	var batch struct {
		Messages []struct{ ReceiptHandle, Body string }
	}
	if err := json.Unmarshal(response, &batch); err != nil {
		return nil, err
	}
	jobs := map[int64]string{}
	for _, m := range batch.Messages {
		job, err := strconv.ParseInt(m.Body[:min(jobDigits, len(m.Body))], 10, 64)
		if err != nil || m.Body != r.body(job) {
			return nil, fmt.Errorf("load: received %d bytes that were never sent: %.40q", len(m.Body), m.Body)
		}
		jobs[job] = m.ReceiptHandle
	}
	return jobs, nil
}

// collectWaiting ends the wait of the waiting jobs, and receives them all.
func (r *waitingRun) collectWaiting(c *flowClient) error {
	missing := map[int64]bool{}
	for job, handle := range r.waiting {
		missing[job] = true
		entries := []string{visibilityEntry(job, handle, 0)}
		if err := c.queueBatch("ChangeMessageVisibilityBatch", entries); err != nil {
			return err
		}
	}
	for began := time.Now(); len(missing) > 0; {
		if time.Since(began) > stuckLimit {
			return fmt.Errorf("load: %d of %d waiting jobs were lost", len(missing), len(r.waiting))
		}
		jobs, err := r.receive(c)
		if err != nil {
			return err
		}
		for job := range jobs {
			delete(missing, job)
		}
	}
	return nil
}

// queueBatch is like queueCall, for a batch action. Without entries it does nothing.
func (c *flowClient) queueBatch(action string, entries []string) error {
	if len(entries) == 0 {
		return nil
	}
	_, err := c.queueCall(action, `"Entries":[`+strings.Join(entries, ",")+"]")
	return err
}

// queueCall makes a request about the queue, and retries it through a failover, as an SDK would.
func (c *flowClient) queueCall(action, fields string) ([]byte, error) {
	request := sqsRequest(action, `{"QueueUrl":"http://narad/000000000000/`+reclaimTopic+`",`+fields+"}")
	for began := time.Now(); ; time.Sleep(100 * time.Millisecond) {
		response, err := c.do(request)
		if err == nil || time.Since(began) > stuckLimit {
			return response, err
		}
	}
}
