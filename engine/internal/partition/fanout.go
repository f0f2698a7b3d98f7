package partition

import (
	"narad/env/vfs"
	"narad/internal/base"
)

// WatchLogs sets the callback for a log that may have new records. fn must not block.
func (sh *Shared) WatchLogs(fn func(base.Key)) { sh.logWatcher.Store(&fn) }

func (p *Partition) notifyWatcher() {
	if fn := p.shared.logWatcher.Load(); fn != nil {
		(*fn)(p.key)
	}
}

// advanced is the log's callback for a higher high watermark.
func (p *Partition) advanced() {
	p.logChanged()
	p.topic.Notify()
	p.notifyWatcher()
}

// InDirectory runs fn on the partition's directory, which no other task moves or changes meanwhile.
func (p *Partition) InDirectory(fn func(vfs.Dir) error) error {
	p.queue.openMu.Lock()
	defer p.queue.openMu.Unlock()
	if _, _, err := p.opened(); err != nil {
		return err
	}
	dir, err := p.shared.root.OpenDir(p.path())
	if err != nil {
		return err
	}
	defer dir.Close()
	p.queue.naming.Lock()
	defer p.queue.naming.Unlock()
	return fn(dir)
}
