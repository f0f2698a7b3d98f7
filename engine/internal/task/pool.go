// Package task has the engine's tools for running and stopping work: a [Pool] of recurring jobs, a
// [Gate] for calls, and a [StallDetector]. They run on an [env.Env], and so are deterministic.
package task

import (
	"sync"

	"narad/env"
)

// Pool runs jobs in the order of their requests, on tasks that exist only while there is work. A
// job occupies at most one task, so a slow one delays no other until limit of them are slow at
// once.
type Pool struct {
	name  string
	tasks *env.Group

	mu      sync.Mutex // guards the fields below, and the state of the pool's jobs
	limit   int
	queue   []*Job
	workers int  // tasks that have been started and have not ended
	busy    int  // workers that are running a job
	open    bool // between start and stop
}

// Job is recurring work for a pool. It never runs concurrently with itself.
type Job struct {
	pool *Pool
	run  func()

	// A job is in the pool's queue exactly when it is requested and not running. A request during a
	// run queues it again when that run ends.
	requested bool
	running   bool
}

// NewPool returns a pool that runs nothing before start.
func NewPool(e *env.Env, name string, limit int) *Pool {
	return &Pool{name: name, limit: limit, tasks: e.NewGroup()}
}

func (p *Pool) NewJob(run func()) *Job { return &Job{pool: p, run: run} }

// Request ensures that a run of j starts after this call, unless the pool stops. It never blocks.
func (j *Job) Request() {
	p := j.pool
	p.mu.Lock()
	defer p.mu.Unlock()
	if !j.requested && !j.running {
		p.queue = append(p.queue, j)
		p.addWorkers()
	}
	j.requested = true
}

// Start runs the jobs requested so far, and later ones as they come.
func (p *Pool) Start() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.open = true
	p.addWorkers()
}

// Stop waits for the running jobs. No others run afterwards.
func (p *Pool) Stop() {
	p.mu.Lock()
	p.open = false
	p.mu.Unlock()
	p.tasks.Wait()
}

// Resize changes the limit by delta. Running jobs are not affected.
func (p *Pool) Resize(delta int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.limit += delta
	p.addWorkers()
}

// addWorkers starts a task for each queued job that has none coming. It requires p.mu.
func (p *Pool) addWorkers() {
	for p.open && p.workers < min(p.busy+len(p.queue), p.limit) {
		p.workers++
		p.tasks.Go(p.name, func() {
			for j := p.next(nil); j != nil; j = p.next(j) {
				j.run()
			}
		})
	}
}

// next ends the run of finished, if any, and returns the worker's next job, or nil if it must exit.
func (p *Pool) next(finished *Job) *Job {
	p.mu.Lock()
	defer p.mu.Unlock()
	if finished != nil {
		finished.running = false
		p.busy--
		if finished.requested {
			p.queue = append(p.queue, finished)
		}
	}

	if !p.open || len(p.queue) == 0 || p.workers > p.limit {
		p.workers--
		return nil
	}
	j := p.queue[0]
	p.queue[0] = nil // the backing array must not keep the job alive
	p.queue = p.queue[1:]
	j.requested = false
	j.running = true
	p.busy++
	return j
}
