package raft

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

	hraft "github.com/hashicorp/raft"
)

// Store is a metastore on Raft. All methods may be called concurrently.
type Store struct {
	*metastore.Replica

	config Config
	dir    string    // raft/
	lock   io.Closer // held while the store is open
	counts *counts
	life   atomic.Pointer[life] // newest life

	volume   volume      // as it was at the start
	volumeMu sync.Mutex  // guards the file
	settled  atomic.Bool // as in the file
	contacts contacts
	authors  authors

	instance string          // names this process in greetings
	dirBirth int64           // see greeting.DirBirth
	outlived atomic.Value    // string; see greeting.Outlived
	fenced   *health         // fails when a peer fences this volume
	ctx      context.Context // of connections that outlast a life
	cancel   context.CancelFunc

	closing  chan struct{} // closed by Close
	notified sync.Once     // calls Config.OnStop
	keeper   sync.WaitGroup
	serving  sync.WaitGroup // goroutines of incoming streams

	// change admits one change at a time, in the order of arrival. It is a channel and not a mutex,
	// because it is held while other nodes answer.
	change chan struct{}
}

var _ metastore.Replicated = (*Store)(nil)

// Open opens the metastore in a data directory, or creates one. A lone node shows all its changes
// when Open returns. A node of a cluster shows its own replica, and looks for the others in the
// background. If another process has the store open, Open fails with [vfs.ErrLocked]. It fails
// with [ErrFenced] if the directory is fenced, and asks the peers first. That takes two seconds if
// one is silent, and up to a minute if DNS is slow or the previous process may still be running.
func Open(dataDir string, c Config) (*Store, error) {
	s, err := start(dataDir, c)
	if err != nil {
		return nil, fmt.Errorf("open metastore: %w", withAdvice(err, c))
	}
	if !c.lone() {
		return s, nil
	}
	if err := s.awaitCaughtUp(s.config.OpenTimeout); err != nil {
		var broken *BrokenError
		if errors.As(err, &broken) {
			err = broken.Cause // the cause names the file
		}
		return nil, errors.Join(fmt.Errorf("open metastore: %w", err), s.Close())
	}
	return s, nil
}

// withAdvice adds advice to an error about damage that the store cannot repair.
func withAdvice(err error, c Config) error {
	var corrupt *metastore.CorruptError
	if !errors.As(err, &corrupt) {
		return err
	}
	if !c.lone() {
		return fmt.Errorf("%w; if the other nodes have the metadata, run `narad cluster restored`", err)
	}
	return fmt.Errorf("%w; restore the whole directory %s from one copy of the data directory", err, raftDir)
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
	if err := boot(root, dataDir, c); err != nil {
		return nil, err
	}
	s := &Store{
		config: c, dir: filepath.Join(dataDir, raftDir), counts: &counts{},
		closing: make(chan struct{}), change: make(chan struct{}, 1),
		instance: randomName(), fenced: newHealth(),
	}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	if s.volume, err = adopt(dataDir, c); err != nil {
		return nil, err
	}
	s.settled.Store(s.volume.Settled || c.lone())
	s.contacts.all = map[hraft.ServerID]contact{}
	s.Replica = metastore.NewReplica(s.commit)
	s.contacts.checked = s.State()
	s.Watch(s.retireReplaced)
	if s.lock, err = lockDir(root); err != nil {
		return nil, err
	}
	if info, err := root.Stat(raftDir); err == nil {
		s.dirBirth = info.ID.Birth
	}
	l, err := s.begin()
	if err != nil {
		return nil, errors.Join(err, s.lock.Close())
	}
	s.life.Store(l)
	s.keeper.Go(s.keep)
	if !c.lone() {
		s.serving.Go(s.accept)
		s.keeper.Go(s.stopIfFenced)
	}
	return s, nil
}

// lockDir locks the directory raft against other processes. The locks of the files are not enough,
// because the files are replaced.
func lockDir(root vfs.Dir) (io.Closer, error) {
	dir, err := root.OpenDir(raftDir)
	if err != nil {
		return nil, err
	}
	defer dir.Close()
	return dir.Lock(lockFile)
}

func (s *Store) now() *life { return s.life.Load() }

func (s *Store) isClosed() bool {
	select {
	case <-s.closing:
		return true
	default:
		return false
	}
}

// keep waits for the end of each life. It begins the next one as soon as the disk works.
func (s *Store) keep() {
	pause := s.config.mendFirst
	for {
		l, since := s.now(), time.Now()
		select {
		case <-l.ended:
		case <-s.closing:
			return
		}
		if err := l.why(); forGood(err) {
			s.halt(l, err)
			return
		}
		if time.Since(since) > time.Minute {
			pause = s.config.mendFirst
		}
		if !s.mend(l, &pause) {
			return
		}
	}
}

// mend ends a life whose disk failed and begins the next one after a pause. The pause grows with
// each attempt. mend returns false if the store is closed.
func (s *Store) mend(l *life, pause *time.Duration) bool {
	s.config.Logger.Error("metastore: the disk fails: topics and users cannot be changed until it works again; "+
		"messages go on", "error", l.why())
	s.settle()
	if err := l.end(); err != nil {
		s.config.Logger.Debug("metastore: files were not closed cleanly", "error", err)
	}
	for {
		select {
		case <-time.After(*pause):
		case <-s.closing:
			return false
		}
		if s.config.Stalled() {
			continue
		}
		*pause = min(2**pause, mendMost)
		s.config.MakeRoom()
		next, err := s.begin()
		if err == nil {
			s.life.Store(next)
			s.config.Logger.Info("metastore: the disk works again, and changes are accepted")
			return true
		}
		s.config.Logger.Warn("metastore: the disk still fails", "error", err, "next_try", pause.String())
	}
}

const mendMost = 10 * time.Second // longest pause between two attempts

// settle waits for a moment for the change in progress. It must be answered before Raft ends,
// because Raft then leaves some calls without an answer.
func (s *Store) settle() {
	select {
	case s.change <- struct{}{}:
		<-s.change
	case <-time.After(time.Second):
	}
}

// halt leaves Raft until another program opens the store.
func (s *Store) halt(l *life, cause error) {
	s.config.Logger.Error("metastore: stopped", "error", cause)
	s.settle()
	if err := l.end(); err != nil {
		s.config.Logger.Debug("metastore: files were not closed cleanly", "error", err)
	}
	s.notifyStop(cause)
}

func (s *Store) notifyStop(cause error) {
	if s.config.OnStop != nil {
		s.notified.Do(func() { go s.config.OnStop(cause) })
	}
}

// Close implements [metastore.Store]. A leader first passes its role on.
func (s *Store) Close() error {
	if err := s.HandOver(); err != nil {
		s.config.Logger.Info("metastore: could not pass on the leadership", "error", err)
	}
	if !s.quit() {
		return nil
	}
	return s.release()
}

// quit refuses all further changes. It returns false if the store was closed before.
func (s *Store) quit() bool {
	s.change <- struct{}{}
	defer func() { <-s.change }()
	if s.isClosed() {
		return false
	}
	close(s.closing)
	return true
}

// release ends the goroutines and closes the files, after quit.
func (s *Store) release() error {
	s.keeper.Wait()
	s.cancel()
	err := s.now().end()
	if !s.config.lone() {
		s.config.Listener.Close()
		s.serving.Wait()
	}
	return errors.Join(err, s.lock.Close())
}
