package engine

import (
	"errors"
	"fmt"
	"io/fs"
	"math"

	"narad/env/vfs"
	"narad/internal/metastore"
	"narad/internal/statefile"
	"narad/internal/topicdir"
)

// A topic missing from the metastore was deleted, unless the metastore was rolled back. Its
// accepted messages are discarded in the first case and quarantined in the second, so something
// durable must tell the two apart before the first of them is accepted.
//
// On a single node that is the topic's directory. In a cluster it is the ownership list, but a node
// accepts messages before it has written one. Either may also be corrupt or rolled back. A node
// therefore records the metastore version next to the WAL whenever it learns of an incarnation.

// versionFile is what the engine knows of [statefile.VersionName]. e.changing guards it.
type versionFile struct {
	written uint64 // by this process, durably; 0 if unknown
	// floor is nonzero while the file is the proof of a rollback that has not been handled yet.
	// Nothing lower is written until then.
	floor uint64
}

// checkRollback quarantines the messages for unknown topics if a single node's metastore is older
// than its WAL.
func (e *core) checkRollback() error {
	version, err := readVersionFile(e.root)
	if err != nil {
		return err
	}
	if version > e.meta.Version() {
		if err := e.quarantineUnknown(); err != nil {
			return err
		}
	}
	if version != e.meta.Version() {
		e.noteVersion()
	}
	return nil
}

// suspectRollback is checkRollback for a cluster, where the unknown topics can be told only once
// the replica has caught up. It must precede [topicdir.Tree.Join].
func (e *core) suspectRollback() error {
	version, err := readVersionFile(e.root)
	if err != nil {
		return err
	}
	if replica, ok := e.meta.(metastore.Replicated); ok && version > replica.InitialVersion() {
		e.version.floor = version
		e.dirs.SuspectRollback(true)
	}
	return nil
}

// handleRollback quarantines the messages for unknown topics if a cluster's metastore may be older
// than they are. The replica must have caught up.
func (e *core) handleRollback() error {
	if !e.dirs.MayBeNewer() {
		return nil
	}
	if err := e.quarantineUnknown(); err != nil {
		return err
	}
	e.version.floor = 0
	_ = e.recordVersion() // at worst, the next startup suspects a rollback again
	return nil
}

// noteVersion records a single node's metastore version. It ignores errors, because a full disk
// must not block startup or a purge. The topic's directory still protects its messages, and the
// next startup retries.
func (e *core) noteVersion() {
	if e.opts.Cluster == nil {
		_ = e.recordVersion()
	}
}

// recordVersion durably stores the metastore version next to the WAL.
func (e *core) recordVersion() error {
	version := max(e.meta.Version(), e.version.floor)
	if version == e.version.written {
		return nil
	}
	e.version.written = 0 // a write that fails may have replaced the file
	if err := writeVersionFile(e.root, version); err != nil {
		return err
	}
	e.version.written = version
	return nil
}

// protect ensures that a rollback past the creation of a cluster's topic would be noticed. If it
// fails, the topic accepts no messages until a later call succeeds. It requires e.changing.
func (t *topic) protect() error {
	e := t.engine
	if e.opts.Cluster != nil && !e.dirs.HasList(t.info.ID) {
		if err := e.recordVersion(); err != nil {
			kind := ErrUnavailable
			if vfs.IsNoSpace(err) {
				kind = ErrDiskFull
			}
			err = fmt.Errorf("%w: topic %s cannot be recorded on this node: %w", kind, t.info.Name, err)
			t.unprotected.Store(&err)
			return err
		}
	}
	t.unprotected.Store(nil)
	return nil
}

// quarantineUnknown durably protects the accepted messages of all topics that the metastore lacks.
func (e *core) quarantineUnknown() error {
	topics, err := topicdir.Addressees(e.wal)
	if err != nil {
		return err
	}
	for _, p := range e.SpillLogs() {
		topics[p.Incarnation] = p.Topic
	}
	return e.dirs.Quarantine(topics)
}

// readVersionFile reads [statefile.VersionName]. It returns 0 if the file is missing, and the
// highest version if it is damaged, which cannot rule out a rollback.
func readVersionFile(root vfs.Dir) (version uint64, err error) {
	err = statefile.VersionFile.Read(root, ingressDirName+"/"+statefile.VersionName, &version)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return 0, nil
	case errors.Is(err, statefile.ErrDamaged):
		return math.MaxUint64, nil
	}
	return version, err
}

// writeVersionFile durably replaces the file [statefile.VersionName].
func writeVersionFile(root vfs.Dir, version uint64) error {
	dir, err := root.OpenDir(ingressDirName)
	if err != nil {
		return err
	}
	defer dir.Close()
	return statefile.VersionFile.Write(dir, statefile.VersionName, version)
}
