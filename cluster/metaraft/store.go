package metaraft

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"narad/env/vfs"
	"narad/internal/metastore"
	"narad/internal/statefile"

	hraft "github.com/hashicorp/raft"
)

// Store is a Raft-backed metastore. It is safe for concurrent use.
type Store struct {
	*metastore.Replica

	config   Config
	dir      string    // raft/
	lock     io.Closer // held while the store is open
	counts   *counts
	instance atomic.Pointer[instance] // the latest Raft instance

	volume        volume      // as read by Open
	volumeMu      sync.Mutex  // guards the volume file
	admitted      atomic.Bool // mirrors volume.Admitted
	contacts      contacts
	recentChanges recentChanges

	processID   string          // identifies this process in handshakes
	dirBirth    int64           // see handshake.DirBirth
	outlived    atomic.Value    // string; see handshake.Outlived
	unsupported sync.Map        // by server, the last process that refuseUnsupported has logged
	fenced      *health         // fails when a peer fences this volume
	ctx         context.Context // for connections that outlive an instance
	cancel      context.CancelFunc

	closing    chan struct{} // closed by Close
	notified   sync.Once     // calls Config.OnStop
	supervisor sync.WaitGroup
	serving    sync.WaitGroup // goroutines serving incoming streams

	// change admits one change at a time, in arrival order. It is a channel rather than a mutex
	// because it is held across network round trips.
	change chan struct{}
}

var _ metastore.Replicated = (*Store)(nil)

// Open opens or creates the metastore in a data directory. A single node has applied all its
// changes by the time Open returns. A cluster node serves its local replica and finds its peers in
// the background.
//
// Open fails with [vfs.ErrLocked] if another process has the store open, and with [ErrFenced] if
// the directory is fenced. Asking the peers about fencing takes two seconds if one is unreachable,
// and up to a minute if DNS is slow or the previous process may still be running.
func Open(dataDir string, c Config) (*Store, error) {
	s, err := start(dataDir, c)
	if err != nil {
		return nil, fmt.Errorf("open metastore: %w", withAdvice(err, c))
	}
	if !c.singleNode() {
		return s, nil
	}
	if err := s.awaitCaughtUp(s.config.OpenTimeout); err != nil {
		if broken, ok := errors.AsType[*BrokenError](err); ok {
			err = broken.Cause // the cause names the file
		}
		return nil, errors.Join(fmt.Errorf("open metastore: %w", err), s.Close())
	}
	return s, nil
}

// withAdvice adds the remedy to an error about corruption that the store cannot repair, or about
// a file that it cannot read.
func withAdvice(err error, c Config) error {
	var corrupt *metastore.CorruptError
	switch {
	case errors.As(err, &corrupt):
	case vfs.IsIOError(err):
		err = fmt.Errorf("%w; check the disk and try again: a file that stays unreadable while "+
			"the rest of the disk works is corrupt", err)
	default:
		return err
	}
	if !c.singleNode() {
		return fmt.Errorf("%w; if the other nodes have the metadata, run `narad cluster restored`",
			err)
	}
	return fmt.Errorf("%w; restore the whole directory %s from one copy of the data directory",
		err, raftDir)
}

// start opens the metastore without waiting for other nodes.
func start(dataDir string, c Config) (*Store, error) {
	c = c.withDefaults()
	if err := c.validate(); err != nil {
		return nil, err
	}
	root, err := vfs.OS{}.OpenRoot(dataDir, true)
	if err != nil {
		return nil, err
	}
	defer root.Close()
	if err := statefile.CheckFormat(root); err != nil {
		return nil, err
	}
	if err := boot(root, dataDir, c); err != nil {
		return nil, err
	}

	s := &Store{
		config: c, dir: filepath.Join(dataDir, raftDir), counts: &counts{},
		closing: make(chan struct{}), change: make(chan struct{}, 1),
		processID: randomName(), fenced: newHealth(),
	}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	if s.volume, err = adopt(dataDir, c); err != nil {
		return nil, err
	}
	s.admitted.Store(s.volume.Admitted || c.singleNode())
	s.contacts.all = map[hraft.ServerID]contact{}
	s.Replica = metastore.NewReplica(s.commit)
	s.contacts.checked = s.State()
	s.Watch(s.retireReplaced)

	if s.lock, err = lockDir(root); err != nil {
		return nil, err
	}
	if err := statefile.MarkFormat(root); err != nil {
		return nil, errors.Join(err, s.lock.Close())
	}
	addVolumeChecksum(s.dir)
	if info, err := root.Stat(raftDir); err == nil {
		s.dirBirth = info.ID.Birth
	}

	in, err := s.startInstance()
	if err != nil {
		return nil, errors.Join(err, s.lock.Close())
	}
	s.instance.Store(in)
	s.supervisor.Go(s.supervise)
	if !c.singleNode() {
		s.serving.Go(s.accept)
		s.supervisor.Go(s.stopIfFenced)
	}
	return s, nil
}

// lockDir locks raft/ against other processes. Locking the files is not enough, because they get
// replaced.
func lockDir(root vfs.Dir) (io.Closer, error) {
	dir, err := root.OpenDir(raftDir)
	if err != nil {
		return nil, err
	}
	defer dir.Close()
	return dir.Lock(lockFile)
}

// current returns the latest instance, which may have failed. It is nil only during Open.
func (s *Store) current() *instance { return s.instance.Load() }

func (s *Store) isClosed() bool {
	select {
	case <-s.closing:
		return true
	default:
		return false
	}
}

// supervise restarts Raft after each failure, as soon as the disk works again.
func (s *Store) supervise() {
	backoff := s.config.minRestartBackoff
	for {
		in := s.current()
		since := time.Now()
		select {
		case <-in.ended:
		case <-s.closing:
			return
		}
		if err := in.why(); isPermanent(err) {
			s.halt(in, err)
			return
		}
		// The backoff carries over to the next failure, unless the instance ran for a while.
		if time.Since(since) > time.Minute {
			backoff = s.config.minRestartBackoff
		}
		if !s.restart(in, &backoff) {
			return
		}
	}
}

// restart shuts down a failed instance and starts a new one, retrying with backoff. It returns
// false if the store is closed.
func (s *Store) restart(in *instance, backoff *time.Duration) bool {
	s.config.Logger.Error("metastore: disk failure: topics and users cannot be changed until "+
		"it recovers; "+"messages are still served",
		"error", in.why())
	s.stopInstance(in)

	for {
		select {
		case <-time.After(*backoff):
		case <-s.closing:
			return false
		}
		if s.config.Stalled() {
			continue
		}
		*backoff = min(*backoff*2, maxRestartBackoff)
		s.config.MakeRoom()
		next, err := s.startInstance()
		if err == nil {
			s.instance.Store(next)
			s.config.Logger.Info("metastore: disk recovered, accepting changes")
			return true
		}
		s.config.Logger.Warn("metastore: disk is still failing",
			"error", withAdvice(err, s.config), "next_try", backoff.String())
	}
}

const maxRestartBackoff = 10 * time.Second // longest backoff between restart attempts

// stopInstance shuts down a failed instance. It first waits briefly for the change in flight, so
// that the change gets its result before Raft abandons its futures.
func (s *Store) stopInstance(in *instance) {
	select {
	case s.change <- struct{}{}:
		<-s.change
	case <-time.After(time.Second):
	}
	if err := in.shutdown(); err != nil {
		s.config.Logger.Debug("metastore: files were not closed cleanly", "error", err)
	}
}

// halt leaves Raft permanently for this process.
func (s *Store) halt(in *instance, cause error) {
	s.config.Logger.Error("metastore: stopped", "error", cause)
	s.stopInstance(in)
	s.notifyStop(cause)
}

// notifyStop calls Config.OnStop, at most once.
func (s *Store) notifyStop(cause error) {
	if s.config.OnStop != nil {
		s.notified.Do(func() { go s.config.OnStop(cause) })
	}
}

// Close implements [metastore.Store]. A leader first transfers leadership.
func (s *Store) Close() error {
	if err := s.TransferLeadership(); err != nil {
		s.config.Logger.Info("metastore: leadership transfer failed", "error", err)
	}
	if !s.quit() {
		return nil
	}
	return s.release()
}

// quit rejects all further changes. It returns false if the store was already closed.
func (s *Store) quit() bool {
	s.change <- struct{}{}
	defer func() { <-s.change }()
	if s.isClosed() {
		return false
	}
	close(s.closing)
	return true
}

// release stops the goroutines and closes the files. It follows quit.
func (s *Store) release() error {
	s.supervisor.Wait() // first, so that no new instance can start
	s.cancel()
	err := s.current().shutdown()
	if !s.config.singleNode() {
		s.config.Listener.Close()
		s.serving.Wait()
	}
	return errors.Join(err, s.lock.Close())
}
