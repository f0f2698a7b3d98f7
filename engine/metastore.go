package engine

import (
	"errors"
	"fmt"

	"narad/engine/event"
	"narad/engine/topicdir"
	"narad/env/vfs"
	"narad/internal/metastore"
	"narad/internal/statefile"
)

// Metastore returns the engine's metadata store. Use it to read and change schemas and users, but
// change topics only through the engine. [Engine.Close] closes the store unless it came from
// Options.Metastore.
func (e *core) Metastore() metastore.Store { return e.meta }

// Root returns the data directory, for the parts of a node that keep their own files in it. The
// engine closes it.
func (e *core) Root() vfs.Dir { return e.root }

// openMetastore opens the engine's own metastore unless Options.Metastore is set, and starts
// serving its topics.
func (e *core) openMetastore(mark *statefile.CleanMark) error {
	fresh := false
	e.meta = e.opts.Metastore
	if e.meta == nil {
		var err error
		if e.metaDir, err = e.root.OpenDir(metastoreDirName); err != nil {
			return err
		}
		if e.meta, err = metastore.OpenLocal(e.env, e.metaDir); err != nil {
			return err
		}
		fresh = e.meta.(*metastore.Local).Recovery().Created
	}

	// In a cluster the replica may lag, and will catch up.
	if err := checkMetastoreVersion(mark, e.meta.Version()); err != nil && e.opts.Cluster == nil {
		return err
	}

	e.dirs = topicdir.New(topicdir.Options{
		Env:       e.env,
		Root:      e.root,
		Store:     e.meta,
		Changing:  e.changing,
		Emit:      e.emit,
		Undecided: e.undecided,
		HasWAL: func() (bool, error) {
			empty, err := vfs.IsEmptyDir(e.root, statefile.WALDir)
			return !empty, err
		},
		Taken: func(name string) bool {
			_, err := e.topic(name)
			return err == nil
		},
	})
	e.shared.AttachMetastore(e.meta, e.dirs)

	// A previous process may have died before syncing its directory entries.
	if err := e.dirs.Sync(); err != nil {
		return err
	}

	if e.opts.Cluster != nil {
		if err := e.dirs.Join(e.opts.Cluster.Volume()); err != nil {
			return err
		}
	}

	for _, t := range e.meta.List("", 0) {
		e.adoptTopic(t, event.TopicOpened{Topic: t})
	}
	switch {
	case e.opts.Cluster != nil:
		return nil
	case len(e.meta.State().Members()) > 1:
		return errors.New("the data directory belongs to a cluster and cannot be opened in " +
			"single-node mode")
	case fresh:
		return e.dirs.RejectOrphans(metastoreDirName)
	}
	return nil
}

// closeMetastore closes the engine's own metastore and its directory, if they are open.
func (e *core) closeMetastore() (err error) {
	if e.opts.Metastore != nil {
		return nil
	}
	if e.meta != nil {
		err = e.meta.Close()
	}
	if e.metaDir != nil {
		err = errors.Join(err, e.metaDir.Close())
	}
	return err
}

// metaError translates a metastore error for the engine's caller. Leadership errors remain
// matchable with errors.Is.
func metaError(op, topic string, err error) error {
	var clash *metastore.CaseClashError
	switch {
	case errors.Is(err, ErrInvalid):
		return err
	case errors.Is(err, metastore.ErrExists), errors.As(err, &clash):
		return fmt.Errorf("%w: %w", ErrTopicExists, err)
	case errors.Is(err, metastore.ErrLinkConflict), errors.Is(err, ErrRetryConflict),
		errors.Is(err, metastore.ErrReplication):
		return err
	case errors.Is(err, metastore.ErrNotFound):
		return fmt.Errorf("%w: %w", ErrTopicNotFound, err)
	case errors.Is(err, metastore.ErrInvalid):
		return fmt.Errorf("%w: %w", ErrInvalid, err)
	}
	return fmt.Errorf("engine: %s topic %s: %w", op, topic, err)
}

// view returns the topic as clients see it. The owner is read from the metastore, because deleting
// a user changes it without involving the engine.
func (t *topic) view() metastore.Topic {
	info := *t.settings.Load()
	if current, found := t.engine.meta.Get(info.Name); found && current.ID == info.ID {
		info.Owner = current.Owner
	}
	return info
}
