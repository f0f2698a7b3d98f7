package engine

import (
	"errors"
	"fmt"

	"narad/engine/event"
	"narad/internal/dispatch"
	"narad/internal/routing"
	"narad/segment"
)

// CommitHere stores records in a partition of this node. After a nil error they are durable and
// visible. Nothing was stored after ErrTopicNotFound, ErrTopicChanged (another incarnation),
// ErrElsewhere (another owner or epoch), ErrFrozen, ErrDiskFull, ErrDiskStalled and ErrClosed.
func (e Internals) CommitHere(c routing.Commit) (routing.Receipt, error) {
	if !e.gate.Enter() {
		return routing.Receipt{}, ErrClosed
	}
	defer e.gate.Leave()
	p, err := (&router{engine: e.Engine}).find(c.At)
	if err != nil {
		return routing.Receipt{}, err
	}
	if !c.Find || e.Stalled() { // an empty commit is a probe, and must fail as a real one would
		size := diskSize(c.Records)
		if err := e.acquire(size); err != nil {
			return routing.Receipt{}, err
		}
		defer e.space.Release(size)
	}
	awaited := p.topic.awaited(e.env.Now()) // the commit ends the wait
	receipt, err := p.commit(c)
	if errors.Is(err, errRetired) {
		err = ErrTopicChanged
	}
	return routing.Receipt{receipt, awaited}, err
}

// commit is the only way into a partition log. No freeze or move comes between the check of the
// epoch and the end of the commit. A log whose failure is lasting is dropped, so that the next
// attempt recovers it from disk.
func (p *partition) commit(c routing.Commit) (r segment.Receipt, err error) {
	if err := p.beginCommit(c.Epoch); err != nil {
		return r, err
	}
	defer p.endCommit()
	log, err := p.openLog()
	if refuses(err) {
		p.topic.engine.emit(event.OpenFailed{Key: p.key, Err: err})
	}
	if err != nil {
		return r, err
	}
	if c.Find {
		r.Had, err = log.Find(c.Records)
	} else {
		r, err = log.CommitOnce(c.Records, c.Abandoned)
	}
	if err != nil && log.Err() != nil {
		p.dropLog(log)
	}
	return r, err
}

// commitAccepted is commit for records of this node's ingress log.
func (p *partition) commitAccepted(c routing.Commit) (r segment.Receipt, err error) {
	if c.Find {
		return p.commit(c)
	}
	err = p.topic.engine.writeAccepted(c.Records, func() (err error) {
		r, err = p.commit(c)
		return err
	})
	return r, err
}

// send passes a commit of this node's dispatcher to the partition, wherever it is.
func (p *partition) send(c routing.Commit) (segment.Receipt, error) {
	if p.here() {
		receipt, err := p.commitAccepted(c)
		if errors.Is(err, ErrFrozen) {
			err = fmt.Errorf("%w: %w", dispatch.ErrLater, err)
		}
		return receipt, err
	}
	e := p.topic.engine
	c.At = p.Address()
	receipt, err := e.opts.Cluster.Send(c)
	if err == nil && !c.Find {
		e.space.Owe(-diskSize(c.Records))
	}
	until := e.env.Now()
	if err == nil && !receipt.Awaited {
		until = until.Add(wantedFor)
	}
	p.quietUntil.Store(int64(until))
	p.topic.quietUntil.Store(int64(until))
	return receipt.Receipt, err
}
