package worker

import (
	"sync"

	"narad/client"
)

// maxExcused limits excuses. Jobs that another worker finishes stay in it.
const maxExcused = 100_000

// excuses has the jobs that were released although they may have reached the application. The zero
// value is ready, and safe for concurrent use.
type excuses struct {
	mu   sync.Mutex
	jobs map[position]bool
}

type position struct {
	topic     string
	partition int
	offset    int64
}

// try returns true the first time that it is called for a job.
func (e *excuses) try(m *client.Message) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	at := position{m.Topic, m.Partition, m.Offset}
	if e.jobs[at] {
		return false
	}
	if e.jobs == nil || len(e.jobs) >= maxExcused {
		e.jobs = map[position]bool{}
	}
	e.jobs[at] = true
	return true
}

// forget drops a job that is done.
func (e *excuses) forget(m *client.Message) {
	e.mu.Lock()
	defer e.mu.Unlock()
	delete(e.jobs, position{m.Topic, m.Partition, m.Offset})
}
