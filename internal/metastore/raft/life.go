package raft

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"

	hraft "github.com/hashicorp/raft"
)

// life is one run of Raft on the files of a node. It ends if the disk refuses a write. The next
// life begins with the data on disk, as after a restart of the process. Files that failed are not
// used again.
type life struct {
	*health
	config Config
	counts *counts // counters of the store
	files  files
	fsm    *fsm
	raft   *hraft.Raft
	trans  *watched

	store    *Store
	contacts *contacts // of the store
	id       hraft.ServerID
	incoming chan *stream          // streams for the library
	joined   chan struct{}         // closed when raft is set
	obstacle atomic.Pointer[error] // from the joiner's last round

	ctx      context.Context // ends when the node begins to leave Raft, for any reason
	leave    context.CancelFunc
	closing  <-chan struct{} // of ctx
	gone     chan struct{}   // closed when Raft has been told to shut down
	over     sync.Once
	overErr  error
	watchers sync.WaitGroup

	moved   signal     // the replica, the leader or a contact has changed
	reignMu sync.Mutex // guards reign
	reign   *reign
	progress
}

// begin reads all files, opens them and joins the cluster.
func (s *Store) begin() (*life, error) {
	snaps, err := openSnapshots(s.dir, s.config.noSync, s.config.Logger, s.counts)
	if err != nil {
		return nil, err
	}
	found, err := look(s.dir, snaps)
	if err != nil {
		return nil, err
	}
	defer found.close()
	for _, bad := range found.badOnes {
		s.config.Logger.Warn("metastore: a snapshot is damaged; the next one replaces it", "error", bad.err)
	}
	id, err := found.identity(s.config)
	if err != nil {
		return nil, err
	}
	if s.now() == nil && !s.config.lone() {
		if err := s.checkFenced(found); err != nil {
			return nil, err
		}
	}
	if s.now() != nil && s.config.lone() { // a member of a cluster catches up instead
		if state, err := found.state(); err == nil && state.Sequence() < s.Version() {
			return nil, fmt.Errorf("%s was replaced by an older copy: put it back, or restart", s.dir)
		}
	}
	if err := found.setAside(s.config.Logger); err != nil {
		return nil, err
	}
	l := s.newLife(id)
	if l.files, err = openFiles(found, s.config, snaps); err != nil {
		return nil, err
	}
	l.files.logs.onFail = l.logFailed
	l.fsm = &fsm{
		health: l.health, dir: s.dir, config: s.config, replica: s.Replica, disk: l.files.disk,
		closing: l.closing, counts: s.counts, snapshots: snaps, moved: &l.moved, authors: &s.authors,
	}
	l.fsm.show(found.replica.state)
	l.fsm.at.Store(&found.replica.at)
	l.fsm.bytes.Store(l.files.disk.size())
	if err := l.join(found.restore()); err != nil {
		l.leave()
		return nil, errors.Join(err, l.files.close(false))
	}
	s.counts.stalled.Store(false)
	return l, nil
}

func (s *Store) newLife(id hraft.ServerID) *life {
	l := &life{
		health: newHealth(), config: s.config, counts: s.counts, store: s, contacts: &s.contacts, id: id,
		incoming: make(chan *stream), joined: make(chan struct{}), gone: make(chan struct{}),
	}
	l.ctx, l.leave = context.WithCancel(context.Background())
	l.closing = l.ctx.Done()
	l.obstacle.Store(new(error))
	return l
}

// logFailed ends the life. It ignores failures after the end, because callers of Status may still
// read then.
func (l *life) logFailed(err error) {
	select {
	case <-l.closing:
	default:
		l.counts.storage.Add(1)
		l.fail(err)
	}
}

// join starts Raft.
func (l *life) join(restore bool) (err error) {
	l.trans = l.newTransport()
	rc := l.config.raftConfig(l.id)
	rc.NoSnapshotRestoreOnStart = !restore
	if l.raft, err = l.newRaft(rc); err != nil {
		l.leave()
		return errors.Join(err, l.trans.Close())
	}
	close(l.joined)
	l.watchReigns()
	l.watchers.Go(l.followLeadership)
	l.watchers.Go(l.tellNews)
	if l.voters() == 1 && l.seats().votes(l.id) {
		l.watchers.Go(l.trans.stand)
	}
	if !l.config.lone() {
		l.watchers.Go(l.keepSeat)
		l.watchers.Go(l.watchDisk)
	}
	return nil
}

// newRaft calls the library in a goroutine of its own, because a failure of the log ends the
// goroutine.
func (l *life) newRaft(c *hraft.Config) (r *hraft.Raft, err error) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		defer func() {
			if p := recover(); p != nil {
				err = fmt.Errorf("start Raft: %v", p)
			}
		}()
		err = errBroken
		r, err = hraft.NewRaft(c, l.fsm, l.files.logs, l.files.logs, l.files.snapshots, l.trans)
	}()
	<-done
	if why := l.why(); err != nil && why != nil {
		err = why
	}
	return r, err
}

// end leaves Raft and closes the files.
func (l *life) end() error {
	l.over.Do(func() {
		l.leave()
		shutdown := l.raft.Shutdown()
		close(l.gone) // first, because the shutdown waits for a stalled write
		err := shutdown.Error()
		l.watchers.Wait()
		l.fsm.mu.Lock()
		defer l.fsm.mu.Unlock()
		l.files.disk = l.fsm.disk
		l.overErr = errors.Join(err, l.files.close(l.why() == nil))
	})
	return l.overErr
}
