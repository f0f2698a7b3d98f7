package partition

import (
	"errors"
	"sync/atomic"
	"time"

	"narad/env"
	"narad/env/vfs"
	"narad/internal/pace"
)

const (
	// A disk limits operations as well as bytes. So a read counts as minReadCost bytes at least,
	// and finding a partition's files counts as partitionCost.
	minReadCost   = 16 << 10
	partitionCost = 64 << 10
	// minScrubSleep keeps the scrub from waking for every read.
	minScrubSleep = 50 * time.Millisecond
)

var errScrubStopped = errors.New("the scrub is stopping")

// scrubPacer limits the rate of the scrub's reads. Other tasks may only use bytes and stopped.
type scrubPacer struct {
	env       *env.Env
	perSecond int64
	stopped   *env.Event
	bytes     atomic.Int64 // read, and not yet added to a pass
	rate      pace.Pacer
	postponed bool // a lock is held, so a later read must do the waiting
}

func newScrubPacer(e *env.Env, perSecond int64) *scrubPacer {
	return &scrubPacer{
		env: e, perSecond: perSecond, stopped: e.NewEvent(), rate: pace.Empty(e.Now()),
	}
}

func (p *scrubPacer) stop() { p.stopped.Set() }

// spend waits until the rate allows a read of the given size. It fails once the pacer is stopped.
func (p *scrubPacer) spend(bytes int64) error {
	now := p.env.Now()
	cost := time.Duration(float64(bytes) / float64(p.perSecond) * float64(time.Second))
	p.rate.Charge(now, cost)
	if wait := p.rate.Debt(now); wait >= minScrubSleep && !p.postponed {
		return p.sleep(wait)
	}
	if p.stopped.IsSet() {
		return errScrubStopped
	}
	return nil
}

// sleep fails once the pacer is stopped.
func (p *scrubPacer) sleep(d time.Duration) error {
	if p.stopped.WaitUntil(p.env.Now().Add(d)) {
		return errScrubStopped
	}
	return nil
}

// pacedDir opens files whose reads are rate-limited, and bypass the page cache where the system
// allows. The cache can keep a good copy of a page for weeks after the disk has lost it, which
// would hide the damage.
type pacedDir struct {
	vfs.Dir
	pacer *scrubPacer
	copy  diskCopy // which the directory holds
}

func (d pacedDir) Open(name string) (vfs.File, error) {
	f, err := d.Dir.Open(name)
	if err != nil {
		return nil, err
	}
	return pacedFile{f, d.pacer, d.copy}, nil
}

type pacedFile struct {
	vfs.File
	pacer *scrubPacer
	copy  diskCopy
}

func (f pacedFile) ReadAt(b []byte, off int64) (int, error) {
	if err := f.pacer.spend(max(int64(len(b)), minReadCost)); err != nil {
		return 0, err
	}
	if !f.copy.isCurrent() { // the file has been removed, and keeps its space while it is open
		return 0, errNoCopy
	}
	n, err := vfs.ReadDirect(f.File, b, off)
	switch {
	case errors.Is(err, errors.ErrUnsupported):
		n, err = f.File.ReadAt(b, off)
	case vfs.IsIOError(err):
		// Once a SectorWatch has declared a page lost, an ordinary read returns filler bytes for
		// it, which then fail their checksum and count as damage. Accept only that result, because
		// any other may come from the page cache.
		if m, again := f.File.ReadAt(b, off); vfs.HasFiller(b[:m], off) {
			n, err = m, again
		}
	}
	f.pacer.bytes.Add(int64(n))
	return n, err
}
