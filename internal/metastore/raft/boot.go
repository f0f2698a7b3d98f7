package raft

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"

	"narad/env/vfs"
	"narad/internal/metastore"
)

// Names in the data directory.
const (
	raftDir    = "raft"
	newDir     = "raft.new" // name until it is complete
	logFile    = "raft.db"
	importFile = "imported" // in raft/: the source of the first snapshot

	topicsDir   = "topics"
	localDir    = "metastore"
	importedDir = "metastore.imported"
	lockFile    = "lock" // lock file of the engine, which holds it while it runs
	localMax    = 1 << 30
)

// origin is the JSON content of the file imported.
type origin struct {
	Sequence uint64 `json:"sequence"`
	Topics   int    `json:"topics"`
}

// boot creates the directory raft if there is none. It also makes sure that no second metastore
// remains in the data directory.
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

// create creates the directory raft in one step. If there are files of metastore.Local, it takes
// over their state.
func create(root vfs.Dir, dataDir string, c Config) error {
	lock, err := root.Lock(lockFile) // nobody may change Local's files now
	if err != nil {
		return err
	}
	defer lock.Close()
	local, err := readLocal(root)
	if err != nil {
		return err
	}
	if local == nil {
		if err := noTopics(root); err != nil {
			return err
		}
	}
	from := blueprint{servers: loneSeat(c), state: local}
	if local == nil && !c.lone() {
		from = blueprint{volume: volume{Node: c.NodeID, Name: randomName()}}
	}
	if err := draft(dataDir, c, from); err != nil {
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

// noTopics returns an error if there are directories of topics but no metastore. A new metastore
// would not know these topics, and the engine would remove their messages.
func noTopics(root vfs.Dir) error {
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
		// such as lost+found on a new file system
		if !e.Dir || metastore.ValidateName(e.Name) != nil {
			continue
		}
		topic, err := isTopic(dir, e.Name)
		if err != nil {
			return err
		}
		if topic {
			return &metastore.CorruptError{File: raftDir, Why: fmt.Sprintf("it is missing, but %s/%s exists; restore both from one copy", topicsDir, e.Name)}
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
	return metastore.IsTopicDir(entries), err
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
	var files [2][]byte
	for i, name := range []string{metastore.SnapshotFile, metastore.JournalFile} {
		b, err := vfs.ReadFile(dir, name, localMax)
		switch {
		case errors.Is(err, fs.ErrNotExist):
		case err != nil:
			return nil, err
		case b == nil:
			files[i] = []byte{}
		default:
			files[i] = b
		}
	}
	if files[0] == nil && files[1] == nil {
		return nil, nil
	}
	s, _, err := metastore.ReplayState(files[0], files[1])
	return s, err
}

// retireLocal renames the directory of metastore.Local after its state was taken over. It fails if
// the directory was not taken over, or has changed since. Then nobody can know which of the two
// metastores is right.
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
	if err != nil || from != (origin{local.Sequence(), local.Topics()}) {
		return fmt.Errorf("there are two different metastores, in %s and in %s: move away the one that you do not want", localDir, raftDir)
	}
	return renameDurably(root, localDir, importedDir)
}

// syncDir makes the names in a directory durable.
func syncDir(path string) error {
	d, err := vfs.OS{}.OpenRoot(path, false)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}
