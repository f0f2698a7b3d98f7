package metaraft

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
		s.config.Logger.Warn("metastore: a snapshot is damaged; the next one replaces it",
			"error", bad.err)
	}
	id, err := found.serverID(s.config)
	if err != nil {
		return nil, err
	}
	if err := s.checkMayStart(found); err != nil {
		return nil, err
	}

	// The checks have passed, so the log and the replica may now be modified.
	if err := found.quarantine(s.config.Logger); err != nil {
		return nil, err
	}
	in := s.newInstance(id)
	if in.files, err = openFiles(found, s.config, snaps); err != nil {
		return nil, err
	}
	in.files.logs.onFail, in.files.logs.installed = in.logFailed, in.installed
	in.files.logs.grown = make(chan struct{}, 1)

	in.fsm = &fsm{
		health:        in.health,
		dir:           s.dir,
		config:        s.config,
		replica:       s.Replica,
		closing:       in.closing,
		disk:          in.files.disk,
		counts:        s.counts,
		snapshots:     snaps,
		moved:         &in.moved,
		recentChanges: &s.recentChanges,
	}
	in.fsm.publish(found.replica.state)
	in.fsm.at.Store(&found.replica.at)
	in.fsm.bytes.Store(in.files.disk.size())

	if err := in.startRaft(found.needsRestore()); err != nil {
		in.cancel()
		return nil, errors.Join(err, in.files.close(false))
	}
	s.counts.stalled.Store(false)
	return in, nil
}

// checkMayStart returns an error if Raft must not run on these files, although they are intact.
func (s *Store) checkMayStart(found *recoveryScan) error {
	restarting := s.current() != nil
	switch {
	case !restarting && !s.config.singleNode():
		if err := found.replica.state.CheckUpgradable(s.config.NodeID); err != nil {
			return err
		}
		return s.checkFenced(found)
	case restarting && s.config.singleNode():
		// Readers have already seen s.Version. A cluster member that is behind it catches up, but a
		// single node would lose changes.
		if state, err := found.state(); err == nil && state.Sequence() < s.Version() {
			return fmt.Errorf("%s was replaced by an older copy: put it back, or restart", s.dir)
		}
	}
	return nil
}

func (s *Store) newInstance(id hraft.ServerID) *instance {
	in := &instance{
		health: newHealth(), config: s.config, counts: s.counts,
		store: s, contacts: &s.contacts, id: id,
		incoming: make(chan *stream), joined: make(chan struct{}), gone: make(chan struct{}),
	}
	in.ctx, in.cancel = context.WithCancel(context.Background())
	in.closing = in.ctx.Done()
	in.obstacle.Store(new(error))
	return in
}

// logFailed fails the instance. It ignores errors after shutdown, when Status may still be reading.
func (in *instance) logFailed(err error) {
	select {
	case <-in.closing:
	default:
		in.counts.storage.Add(1)
		in.fail(err)
	}
}

// startRaft starts Raft and the instance's goroutines. The replica is durable, so Raft restores a
// snapshot into it only if restore is set.
func (in *instance) startRaft(restore bool) (err error) {
	in.trans = in.newTransport()
	rc := in.config.raftConfig(in.id)
	rc.NoSnapshotRestoreOnStart = !restore
	if in.raft, err = in.newRaft(rc); err != nil {
		in.cancel()
		return errors.Join(err, in.trans.Close())
	}
	close(in.joined)

	in.watchLeader()
	in.watchers.Go(in.followLeadership)
	in.watchers.Go(in.logStateChanges)
	in.watchers.Go(in.trimLog)
	if in.voters() == 1 && in.configuration().votes(in.id) {
		in.watchers.Go(in.trans.campaign)
	}
	if !in.config.singleNode() {
		in.watchers.Go(in.runJoiner)
		in.watchers.Go(in.watchDisk)
	}
	return nil
}

// newRaft calls NewRaft on its own goroutine, because a log failure exits the calling goroutine
// (see workarounds.go).
func (in *instance) newRaft(c *hraft.Config) (r *hraft.Raft, err error) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		defer func() {
			if p := recover(); p != nil {
				err = fmt.Errorf("start Raft: %v", p)
			}
		}()
		err = errBroken // the result if NewRaft never returns
		r, err = hraft.NewRaft(c, in.fsm, in.files.logs, in.files.logs, in.files.snapshots, in.trans)
	}()
	<-done
	if why := in.why(); err != nil && why != nil {
		err = why
	}
	return r, err
}

// shutdown stops Raft and closes the files.
func (in *instance) shutdown() error {
	in.shutdownOnce.Do(func() {
		in.cancel()
		shutdown := in.raft.Shutdown()
		close(in.gone) // first, because Shutdown waits for a stalled write
		err := shutdown.Error()
		in.watchers.Wait()

		in.fsm.mu.Lock()
		defer in.fsm.mu.Unlock()
		in.files.disk = in.fsm.disk // Restore may have replaced it
		in.shutdownErr = errors.Join(err, in.files.close(in.why() == nil))
	})
	return in.shutdownErr
}
