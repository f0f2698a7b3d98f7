package metaraft

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"

	"narad/engine/topicdir"
	"narad/env/vfs"
	"narad/internal/metastore"
	"narad/internal/statefile"
)

// Names in the data directory.
const (
	raftDir    = "raft"
	newDir     = "raft.new" // raft/ while it is being created
	logFile    = "raft.db"
	importFile = "imported" // in raft/: the source of the first snapshot

	topicsDir     = "topics"
	localDir      = "metastore"
	importedDir   = "metastore.imported"
	lockFile      = "lock" // the engine's lock file, held while it runs
	maxLocalBytes = 1 << 30
)

// origin is the JSON content of importFile.
type origin struct {
	Sequence uint64 `json:"sequence"`
	Topics   int    `json:"topics"`
}

// boot creates raft/ if it does not exist, and ensures that the data directory holds no second
// metastore.
func boot(root vfs.Dir, dataDir string, c Config) error {
	if err := resumeRenewal(root); err != nil {
		return err
	}
	_, err := root.Stat(raftDir)
	if errors.Is(err, fs.ErrNotExist) {
		err = create(root, dataDir, c)
	}
	if err != nil {
		return err
	}
	return retireLocal(root)
}

// lockRoot locks a data directory that this binary may write to, and marks it with its format.
func lockRoot(root vfs.Dir) (io.Closer, error) {
	if err := statefile.CheckFormat(root); err != nil {
		return nil, err
	}
	lock, err := root.Lock(lockFile)
	if err != nil {
		return nil, err
	}
	if err := statefile.MarkFormat(root); err != nil {
		return nil, errors.Join(err, lock.Close())
	}
	return lock, nil
}

// create atomically creates raft/, importing the state of a metastore.Local if there is one.
func create(root vfs.Dir, dataDir string, c Config) error {
	lock, err := lockRoot(root) // keep Local's files from changing
	if err != nil {
		return err
	}
	defer lock.Close()
	local, err := readLocal(root)
	if err != nil {
		return err
	}
	if local == nil {
		if err := checkNoTopics(root); err != nil {
			return err
		}
	}

	// An empty cluster node starts without a configuration, and bootstraps or joins later. Imported
	// state always starts as a single node; adopt then grows it into a cluster if there are peers.
	from := initialState{servers: singleNodeConfiguration(c), state: local}
	if local == nil && !c.singleNode() {
		from = initialState{volume: volume{Node: c.NodeID, Name: randomName()}}
	}
	if err := stageDir(dataDir, c, from); err != nil {
		return err
	}

	made, err := root.OpenDir(newDir)
	if err != nil {
		return err
	}
	defer made.Close()
	if local != nil {
		b, err := json.Marshal(origin{local.Sequence(), local.Topics()})
		if err != nil {
			return err
		}
		if err := vfs.ReplaceFile(made, importFile, b); err != nil {
			return err
		}
	}
	if err := made.Sync(); err != nil {
		return err
	}
	return renameDurably(root, newDir, raftDir)
}

// checkNoTopics returns an error if topic directories exist without a metastore. A new metastore
// would not know those topics, so the engine would delete their messages.
func checkNoTopics(root vfs.Dir) error {
	dir, err := root.OpenDir(topicsDir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer dir.Close()
	entries, err := dir.List()
	for _, e := range entries {
		if !e.Dir || metastore.ValidateName(e.Name) != nil {
			continue // such as lost+found on a new file system
		}
		topic, err := isTopic(dir, e.Name)
		if err != nil {
			return err
		}
		if topic {
			why := fmt.Sprintf("it is missing, but %s/%s exists; restore both from one copy",
				topicsDir, e.Name)
			return &metastore.CorruptError{File: raftDir, Why: why}
		}
	}
	return err
}

// isTopic reports whether a directory in topics/ belongs to a topic.
func isTopic(topics vfs.Dir, name string) (bool, error) {
	dir, err := topics.OpenDir(name)
	if err != nil {
		return false, err
	}
	defer dir.Close()
	entries, err := dir.List()
	return topicdir.IsTopicDir(entries), err
}

// readLocal returns the state in the files of metastore.Local, or nil if there are none.
func readLocal(root vfs.Dir) (*metastore.State, error) {
	dir, err := root.OpenDir(localDir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	defer dir.Close()

	snapshot, journal, err := metastore.ReadFiles(dir, maxLocalBytes)
	if err != nil {
		return nil, err
	}
	if snapshot == nil && journal == nil {
		return nil, nil
	}
	s, _, err := metastore.ReplayState(snapshot, journal)
	return s, err
}

// retireLocal renames metastore.Local's directory once it has been imported. It fails if the
// directory was never imported or has changed since, because either metastore could then be the
// right one.
func retireLocal(root vfs.Dir) error {
	local, err := readLocal(root)
	if err != nil || local == nil {
		return err
	}
	dir, err := root.OpenDir(raftDir)
	if err != nil {
		return err
	}
	defer dir.Close()

	var from origin
	b, err := vfs.ReadFile(dir, importFile, 1<<16)
	if err == nil {
		err = json.Unmarshal(b, &from)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	imported := err == nil && from == origin{local.Sequence(), local.Topics()}
	if !imported {
		return fmt.Errorf("found two different metastores, in %s and in %s: "+
			"move away the one you do not want", localDir, raftDir)
	}
	return renameDurably(root, localDir, importedDir)
}

// syncDir fsyncs a directory.
func syncDir(path string) error {
	d, err := vfs.OS{}.OpenRoot(path, false)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}
