// Package floor is a baseline for produce benchmarks: a minimal server that returns 202 only after
// the request body is on disk.
//
// The server appends each body to one zero-filled file, and concurrent requests share one sync. It
// uses net/http and has no topics, partitions or reads.
//
// This package is not a stable API.
package floor

import (
	"errors"
	"io"
	"net/http"
	"os"
	"sync"
)

// MaxBody is the largest accepted body, in bytes.
const MaxBody = 1 << 20

// Log appends data to a file with group commit. It is safe for concurrent use.
type Log struct {
	file *os.File
	size int64
	at   int64 // offset of the next batch

	mu      sync.Mutex    // guards the next three fields
	staged  []byte        // data for the next batch
	waiting chan struct{} // closed once the staged data is synced
	failed  error
	wake    chan struct{} // signals run that data is staged
	done    chan struct{} // closed when run exits
}

// Open creates and syncs a zero-filled file of the given size. The log wraps around when it is
// full.
func Open(path string, size int64) (*Log, error) {
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return nil, err
	}
	zeros := make([]byte, 1<<20)
	for at := int64(0); at < size && err == nil; at += int64(len(zeros)) {
		_, err = f.WriteAt(zeros[:min(int64(len(zeros)), size-at)], at)
	}
	if err = errors.Join(err, f.Sync()); err != nil {
		f.Close()
		return nil, err
	}
	l := &Log{
		file: f, size: size, waiting: make(chan struct{}),
		wake: make(chan struct{}, 1), done: make(chan struct{}),
	}
	go l.run()
	return l, nil
}

// Append writes data and returns once it is durable.
func (l *Log) Append(data []byte) error {
	l.mu.Lock()
	l.staged = append(l.staged, data...)
	waiting := l.waiting
	l.mu.Unlock()
	select {
	case l.wake <- struct{}{}:
	default:
	}
	<-waiting
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.failed
}

// run writes and syncs the staged data in batches. After an error every later Append fails.
func (l *Log) run() {
	defer close(l.done)
	var batch []byte
	for range l.wake {
		l.mu.Lock()
		batch, l.staged = l.staged, batch[:0]
		waiting := l.waiting
		l.waiting = make(chan struct{})
		err := l.failed
		l.mu.Unlock()
		if err == nil && len(batch) > 0 {
			err = l.write(batch)
		}
		l.mu.Lock()
		l.failed = err
		l.mu.Unlock()
		close(waiting)
	}
}

func (l *Log) write(batch []byte) error {
	if l.at+int64(len(batch)) > l.size {
		l.at = 0
	}
	if _, err := l.file.WriteAt(batch, l.at); err != nil {
		return err
	}
	l.at += int64(len(batch))
	return fdatasync(l.file)
}

// Close closes the log. It must not be called concurrently with Append.
func (l *Log) Close() error {
	close(l.wake)
	<-l.done
	return l.file.Close()
}

// ServeHTTP implements http.Handler. Every POST is a produce.
func (l *Log) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.Method != http.MethodPost || r.ContentLength < 1 || r.ContentLength > MaxBody {
		http.Error(w, "the request must be a POST with a Content-Length", http.StatusBadRequest)
		return
	}
	body := make([]byte, r.ContentLength)
	if _, err := io.ReadFull(r.Body, body); err != nil {
		http.Error(w, "the body is incomplete", http.StatusBadRequest)
		return
	}
	if err := l.Append(body); err != nil {
		http.Error(w, "the body was not stored", http.StatusInternalServerError)
		return
	}
	w.Header().Set("Content-Length", "0")
	w.WriteHeader(http.StatusAccepted)
}
