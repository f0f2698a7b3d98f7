package engine

import (
	"narad/env/vfs"
	"narad/internal/dispatch"
	"narad/internal/private"
	"narad/segment"
)

// The methods below serve readers that follow a partition without leases, such as fan-out. They
// fail like [core.CommitHere] if the partition is not local.

// WatchLogs sets the callback that runs when a partition log may have new records. fn must not
// block.
func (e *core) WatchLogs(fn func(Key)) { e.logWatcher.Store(&fn) }

func (p *partition) notifyWatcher() {
	if fn := p.topic.engine.logWatcher.Load(); fn != nil {
		(*fn)(p.key)
	}
}

// advanced is the log's callback for a higher high watermark.
func (p *partition) advanced() {
	p.logChanged()
	p.topic.notify()
	p.notifyWatcher()
}

// at runs fn on the partition that a names, and keeps the engine open meanwhile.
func (e *core) at(a dispatch.Address, fn func(*partition) error) error {
	if !e.gate.enter() {
		return ErrClosed
	}
	defer e.gate.leave()
	p, err := (&router{engine: e}).find(a)
	if err != nil {
		return err
	}
	return fn(p)
}

// LogAt opens a partition's log for reading. The engine may close it at any time.
func (e *core) LogAt(a dispatch.Address) (log *segment.Log, err error) {
	err = e.at(a, func(p *partition) (err error) {
		log, err = p.openLog()
		return err
	})
	return log, err
}

// PartitionStatus describes a partition. Unlike Describe it always fills in the log's fields,
// opening the log only if they are not cached.
func (e *core) PartitionStatus(a dispatch.Address) (v private.PartitionView, err error) {
	err = e.at(a, func(p *partition) (err error) {
		_, _, err = p.opened()
		v = p.view()
		for err == nil && !v.LogKnown {
			_, err = p.openLog()
			v = p.view()
		}
		return err
	})
	return v, err
}

// InDirectory runs fn on a partition's directory, so that the caller can keep its own file there.
// While fn runs, the directory is not moved and no other task changes its entries.
func (e *core) InDirectory(a dispatch.Address, fn func(vfs.Dir) error) error {
	return e.at(a, func(p *partition) error {
		p.queue.fence.Lock()
		defer p.queue.fence.Unlock()
		if _, _, err := p.opened(); err != nil {
			return err
		}
		dir, err := e.root.OpenDir(p.path())
		if err != nil {
			return err
		}
		defer dir.Close()
		p.queue.naming.Lock()
		defer p.queue.naming.Unlock()
		return fn(dir)
	})
}
