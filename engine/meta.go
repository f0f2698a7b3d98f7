package engine

import (
	"errors"
	"fmt"

	"narad/engine/event"
	"narad/internal/metastore"
	"narad/internal/statefile"
	"narad/internal/topicdir"
)

// Metastore returns the metastore of the engine. Read and change schemas and users there, but
// change topics through the engine only. The engine's own metastore is closed with the engine; a
// store from Options.Metastore is not.
func (e *Engine) Metastore() metastore.Store { return e.meta }

// openMetastore uses Options.Metastore or opens the engine's own metastore, and begins to serve its
// topics.
func (e *Engine) openMetastore(mark *statefile.CleanMark) error {
	fresh := false
	if e.meta = e.opts.Metastore; e.meta == nil {
		var err error
		if e.metaDir, err = e.root.OpenDir(metastoreDirName); err != nil {
			return err
		}
		if e.meta, err = metastore.OpenLocal(e.env, e.metaDir); err != nil {
			return err
		}
		l, local := e.meta.(*metastore.Local)
		fresh = local && l.Recovery().Created
	}
	// the replica of a cluster catches up
	if err := checkMetastoreVersion(mark, e.meta.Version()); err != nil && e.opts.Cluster == nil {
		return err
	}
	e.dirs = topicdir.New(topicdir.Options{
		Env: e.env, Root: e.root, Store: e.meta, Changing: e.changing, Emit: e.emit, Undecided: e.undecided,
		Taken: func(name string) bool { _, err := e.topic(name); return err == nil },
	})
	// an earlier process may have died before the names were durable
	if err := e.dirs.Sync(); err != nil {
		return err
	}
	for _, t := range e.meta.List("", 0) {
		e.adoptTopic(t, event.TopicOpened{Topic: t})
	}
	switch {
	case e.opts.Cluster != nil:
		return e.dirs.Join(e.opts.Cluster.Volume())
	case len(e.meta.State().Members()) > 1:
		return errors.New("the data directory belongs to a cluster, and cannot be served alone")
	case fresh:
		return e.dirs.RefuseStrangers(metastoreDirName)
	}
	return nil
}

// closeMetastore closes the engine's own metastore and its directory, if they are open.
func (e *Engine) closeMetastore() (err error) {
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

// metaError turns an error of the metastore into the error that the engine's caller gets. Errors
// about the leader pass unchanged.
func metaError(doing, topic string, err error) error {
	var clash *metastore.CaseClashError
	switch {
	case errors.Is(err, ErrInvalid):
		return err
	case errors.Is(err, metastore.ErrExists), errors.As(err, &clash):
		return fmt.Errorf("%w: %w", ErrTopicExists, err)
	case errors.Is(err, metastore.ErrFamily):
		return err
	case errors.Is(err, metastore.ErrNotFound):
		return fmt.Errorf("%w: %w", ErrTopicNotFound, err)
	case errors.Is(err, metastore.ErrInvalid):
		return fmt.Errorf("%w: %w", ErrInvalid, err)
	}
	return fmt.Errorf("engine: %s topic %s: %w", doing, topic, err)
}

// view returns the topic as clients see it. The owner comes from the metastore, because the
// deletion of a user changes it without the engine.
func (t *topic) view() Topic {
	info := *t.settings.Load()
	if now, found := t.engine.meta.Get(info.Name); found && now.ID == info.ID {
		info.Owner = now.Owner
	}
	return info
}
