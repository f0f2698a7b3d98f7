package engine

import (
	"errors"
	"io/fs"

	"narad/internal/statefile"
	"narad/internal/topicdir"
)

// A topic that the metastore lacks was deleted, unless the metastore was rolled back. Usually the
// topic's directory shows the difference, but it may be damaged, or rolled back too. So a single
// node records the metastore's version beside the accepted messages whenever it creates an
// incarnation. In a cluster, the lists of package topicdir reveal a rollback.

// checkRollback quarantines the messages for unknown topics if the metastore of a single node is
// older than its ingress log.
func (e *Engine) checkRollback() error {
	version, err := readVersionFile(e.root)
	switch {
	case errors.Is(err, fs.ErrNotExist):
	case errors.Is(err, statefile.ErrDamaged), err == nil && version > e.meta.Version():
		if err := e.quarantineUnknown(); err != nil {
			return err
		}
	case err != nil:
		return err
	}
	if version != e.meta.Version() {
		e.recordVersion()
	}
	return nil
}

// recordVersion ignores a failure, because a full disk must stop neither a start nor a purge. The
// topic's directory still protects its messages, and the next start retries.
func (e *Engine) recordVersion() {
	if e.opts.Cluster == nil {
		_ = writeVersionFile(e.root, e.meta.Version())
	}
}

// quarantineUnknown durably protects the accepted messages of all topics that the metastore lacks.
func (e *Engine) quarantineUnknown() error {
	topics, err := topicdir.Addressees(e.wal)
	if err != nil {
		return err
	}
	for _, p := range e.Internals().Parked() {
		topics[p.Incarnation] = p.Topic
	}
	return e.dirs.Quarantine(topics)
}
