package raft

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"

	hraft "github.com/hashicorp/raft"
)

// instance is one run of Raft on a node's files. It stops on a disk error. The next instance
// reopens the files and starts from what is on disk, as after a process restart.
type instance struct {
	*health
	config Config
	counts *counts // shared with the store
	files  files
	fsm    *fsm
	raft   *hraft.Raft
	trans  *trackingTransport

	store    *Store
	contacts *contacts // shared with the store
	id       hraft.ServerID
	incoming chan *stream          // streams for hashicorp/raft
	joined   chan struct{}         // closed when raft is set
	obstacle atomic.Pointer[error] // from the joiner's last round

	ctx          context.Context // cancelled when the instance starts to shut down, for any reason
	cancel       context.CancelFunc
	closing      <-chan struct{} // ctx.Done()
	gone         chan struct{}   // closed when Raft has been told to shut down
	shutdownOnce sync.Once
	shutdownErr  error
	watchers     sync.WaitGroup

	moved     signal     // signalled when the replica, the leader or a contact changes
	sessionMu sync.Mutex // guards session
	session   *leaderSession
	progress
}

// startInstance verifies and opens the files, and starts Raft on them.
func (s *Store) startInstance() (*instance, error) {
	snaps, err := openSnapshots(s.dir, s.config.noSync, s.config.Logger, s.counts)
	if err != nil {
		return nil, err
	}
	found, err := scanDir(s.dir, snaps)
	if err != nil {
		return nil, err
	}
	defer found.close()
	for _, bad := range found.badSnapshots {
		s.config.Logger.Warn("metastore: a snapshot is damaged; the next one replaces it", "error", bad.err)
	}
	id, err := found.identity(s.config)
	if err != nil {
		return nil, err
	}
	if s.current() == nil && !s.config.singleNode() {
		if err := s.checkFenced(found); err != nil {
			return nil, err
		}
	}
	if s.current() != nil && s.config.singleNode() { // a cluster member catches up instead
		if state, err := found.state(); err == nil && state.Sequence() < s.Version() {
			return nil, fmt.Errorf("%s was replaced by an older copy: put it back, or restart", s.dir)
		}
	}
	if err := found.quarantine(s.config.Logger); err != nil {
		return nil, err
	}
	l := s.newInstance(id)
	if l.files, err = openFiles(found, s.config, snaps); err != nil {
		return nil, err
	}
	l.files.logs.onFail, l.files.logs.grown = l.logFailed, make(chan struct{}, 1)
	l.fsm = &fsm{
		health: l.health, dir: s.dir, config: s.config, replica: s.Replica, disk: l.files.disk,
		closing: l.closing, counts: s.counts, snapshots: snaps, moved: &l.moved, recentChanges: &s.recentChanges,
		beforeRestore: l.noteVanished,
	}
	l.fsm.publish(found.replica.state)
	l.fsm.at.Store(&found.replica.at)
	l.fsm.bytes.Store(l.files.disk.size())
	if err := l.startRaft(found.restore()); err != nil {
		l.cancel()
		return nil, errors.Join(err, l.files.close(false))
	}
	s.counts.stalled.Store(false)
	return l, nil
}

func (s *Store) newInstance(id hraft.ServerID) *instance {
	l := &instance{
		health: newHealth(), config: s.config, counts: s.counts, store: s, contacts: &s.contacts, id: id,
		incoming: make(chan *stream), joined: make(chan struct{}), gone: make(chan struct{}),
	}
	l.ctx, l.cancel = context.WithCancel(context.Background())
	l.closing = l.ctx.Done()
	l.obstacle.Store(new(error))
	return l
}

// logFailed fails the instance. It ignores errors after shutdown, when Status may still be reading.
func (l *instance) logFailed(err error) {
	select {
	case <-l.closing:
	default:
		l.counts.storage.Add(1)
		l.fail(err)
	}
}

// startRaft starts Raft.
func (l *instance) startRaft(restore bool) (err error) {
	l.trans = l.newTransport()
	rc := l.config.raftConfig(l.id)
	rc.NoSnapshotRestoreOnStart = !restore
	if l.raft, err = l.newRaft(rc); err != nil {
		l.cancel()
		return errors.Join(err, l.trans.Close())
	}
	close(l.joined)
	l.watchLeader()
	l.watchers.Go(l.followLeadership)
	l.watchers.Go(l.logStateChanges)
	l.watchers.Go(l.trimLog)
	if l.voters() == 1 && l.configuration().votes(l.id) {
		l.watchers.Go(l.trans.campaign)
	}
	if !l.config.singleNode() {
		l.watchers.Go(l.runJoiner)
		l.watchers.Go(l.watchDisk)
	}
	return nil
}

// newRaft calls NewRaft on its own goroutine, because a log failure exits the calling goroutine
// (see workarounds.go).
func (l *instance) newRaft(c *hraft.Config) (r *hraft.Raft, err error) {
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

// shutdown stops Raft and closes the files.
func (l *instance) shutdown() error {
	l.shutdownOnce.Do(func() {
		l.cancel()
		shutdown := l.raft.Shutdown()
		close(l.gone) // first, because Shutdown waits for a stalled write
		err := shutdown.Error()
		l.watchers.Wait()
		l.fsm.mu.Lock()
		defer l.fsm.mu.Unlock()
		l.files.disk = l.fsm.disk
		l.shutdownErr = errors.Join(err, l.files.close(l.why() == nil))
	})
	return l.shutdownErr
}
