package metaraft

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"narad/env/vfs"
	"narad/internal/metastore"
)

const (
	nextDir   = "raft.next"   // complete, and about to replace raft/
	beforeDir = "raft.before" // the most recently replaced directory
)

// Summary describes the metadata in a data directory.
type Summary struct {
	Node string
	// Term and Index identify the last log entry. Of two logs from one cluster, the more up to date
	// has the higher term or, if the terms are equal, the higher index.
	Term, Index uint64
	Version     uint64 // number of changes
	Topics      int
	Servers     []string // names of the nodes in the configuration

	state         *metastore.State
	configuration configuration
}

// Replicated reports whether any topic is replicated.
func (s Summary) Replicated() bool {
	return slices.ContainsFunc(s.state.TopicNames(), func(name string) bool {
		t, _ := s.state.Topic(name)
		return t.Replicated()
	})
}

// Describe returns the metadata that [Recover] would keep. It changes nothing. The node must be
// stopped.
func Describe(dataDir string) (Summary, error) {
	dir := filepath.Join(dataDir, raftDir)
	now, err := summarize(dir)
	if err != nil || !awaitsCluster(dir) {
		return now, err
	}

	before, err := summarize(filepath.Join(dataDir, beforeDir))
	switch {
	case err == nil && (before.Version > now.Version || now.Index == 0):
		return before, nil
	case now.Index == 0:
		return now, err
	}
	return now, nil
}

// awaitsCluster reports whether a restored volume has not rejoined yet. Its older metadata may then
// be the best that exists.
func awaitsCluster(dir string) bool {
	v, _ := readVolume(dir)
	return v.Restored && !v.Admitted
}

// summarize describes one Raft directory.
func summarize(dir string) (Summary, error) {
	found, err := scanDir(dir, &snapshotStore{dir: filepath.Join(dir, snapshotsDir)})
	if err != nil {
		return Summary{}, err
	}
	defer found.close()
	state, err := found.state()
	if err != nil {
		return Summary{}, err
	}
	s := Summary{
		Node:          found.volume.Node,
		Term:          max(found.log.lastTerm, found.newest().Term),
		Index:         max(found.log.last, found.newest().Index),
		Version:       state.Sequence(),
		Topics:        state.Topics(),
		state:         state,
		configuration: found.servers,
	}
	for _, server := range found.servers {
		s.Servers = append(s.Servers, nodeOf(server.ID))
		s.Node = cmp.Or(s.Node, nodeOf(server.ID)) // a single node has no volume file
	}
	slices.Sort(s.Servers)
	return s, nil
}

// MarkRestored declares that a data directory is an older copy, or that its metadata is corrupt
// (V3). On its next start the node joins as a new server and fetches the metadata from the leader.
// Messages are untouched. MarkRestored fails with [vfs.ErrLocked] if the node is running.
func MarkRestored(dataDir string) error {
	dir := filepath.Join(dataDir, raftDir)
	if !exists(dir) && !exists(filepath.Join(dataDir, topicsDir)) {
		return fmt.Errorf("%s is not a node's data directory", dataDir)
	}
	return renew(dataDir, Config{}.withDefaults(), func() (initialState, error) {
		old, _ := readVolume(dir) // if the file is unreadable, the next start fills in the node name
		return initialState{volume: volume{Node: old.Node, Name: randomName(), Restored: true}}, nil
	})
}

// Recover makes a data directory the only server of a new cluster, keeping all its metadata (V6).
// Use it when a majority of volumes is permanently lost. The other nodes join with an empty
// directory, or after [MarkRestored]. Recover fails with [vfs.ErrLocked] if the node is running.
func Recover(dataDir string) (kept Summary, err error) {
	err = renew(dataDir, Config{}.withDefaults(), func() (initialState, error) {
		if kept, err = Describe(dataDir); err != nil {
			return initialState{}, err
		}
		if kept.Index == 0 {
			return initialState{}, errors.New("the volume has no metadata: recover another node")
		}
		old, _ := kept.configuration.ofNode(kept.Node)
		nowMs := time.Now().UnixMilli()
		first := firstServer(kept.configuration.cluster(), kept.Node, addrOf(old), nil)
		first.state = kept.state.Recovered(nowMs).StrandGroups(nowMs)
		return first, nil
	})
	return kept, err
}

// grow turns a single node's directory into the first server of a cluster.
func grow(dataDir string, c Config) error {
	return renew(dataDir, c, func() (initialState, error) {
		had, err := Describe(dataDir)
		if err != nil {
			return initialState{}, err
		}
		if had.configuration.cluster() != "" {
			path := filepath.Join(dataDir, raftDir, volumeFile)
			return initialState{}, &metastore.CorruptError{File: path, Why: "it is missing"}
		}
		for _, p := range c.Peers {
			if p.ID != c.NodeID && inCluster(c, p.Addr) {
				return initialState{}, rivalError(p.ID)
			}
		}
		return firstServer("", c.NodeID, c.Addr, had.state), nil
	})
}

func rivalError(peer string) error {
	return fmt.Errorf("this node has metadata of its own, and %s belongs to another cluster: "+
		"only one node can bring its topics; the others join with an empty data directory, or "+
		"after `narad cluster restored` if they were members before", peer)
}

// firstServer returns the directory of a new cluster's only server, on a new volume.
func firstServer(formerCluster, node, addr string, state *metastore.State) initialState {
	v := volume{Node: node, Name: randomName(), Admitted: true}
	self := newVoter(newClusterName(formerCluster), v.id(), addr)
	return initialState{volume: v, servers: configuration{self}, state: state}
}

// renew atomically replaces raft/. plan runs with the directory locked.
func renew(dataDir string, c Config, plan func() (initialState, error)) error {
	root, err := vfs.OS{}.OpenRoot(dataDir, false)
	if err != nil {
		return err
	}
	defer root.Close()
	lock, err := lockRoot(root)
	if err != nil {
		return err
	}
	defer lock.Close()
	if err := finishRenewal(root); err != nil {
		return err
	}
	if inner, err := lockDir(root); err == nil {
		defer inner.Close()
	} else if !errors.Is(err, fs.ErrNotExist) {
		return err
	}

	from, err := plan()
	if err != nil {
		return err
	}
	if err := stageDir(dataDir, c, from); err != nil {
		return err
	}

	// Make room for raft/ to become raft.before. If raft/ is still waiting to rejoin, it is worth
	// less than the raft.before that it replaced, so finishRenewal drops it instead.
	if dir := filepath.Join(dataDir, raftDir); exists(dir) && !awaitsCluster(dir) {
		if err := errors.Join(os.RemoveAll(filepath.Join(dataDir, beforeDir)), root.Sync()); err != nil {
			return err
		}
	}

	// This rename is the commit point: after it, the next start completes the renewal.
	if err := renameDurably(root, newDir, nextDir); err != nil {
		return err
	}
	return finishRenewal(root)
}

// resumeRenewal finishes a renewal interrupted by a crash.
func resumeRenewal(root vfs.Dir) error {
	if _, err := root.Stat(nextDir); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	lock, err := lockRoot(root)
	if err != nil {
		return err
	}
	defer lock.Close()
	return finishRenewal(root)
}

// finishRenewal moves raft.next into place, if it exists. It is idempotent.
func finishRenewal(root vfs.Dir) error {
	if _, err := root.Stat(nextDir); errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	_, err := root.Stat(beforeDir)
	if err == nil {
		err = vfs.RemoveAll(root, raftDir)
	} else if errors.Is(err, fs.ErrNotExist) {
		err = renameDurably(root, raftDir, beforeDir)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return renameDurably(root, nextDir, raftDir)
}

func renameDurably(root vfs.Dir, from, to string) error {
	if err := root.Rename(from, to); err != nil {
		return err
	}
	return root.Sync()
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// adopt reconciles the data directory with the configuration and returns its volume.
func adopt(dataDir string, c Config) (volume, error) {
	dir := filepath.Join(dataDir, raftDir)
	v, err := readVolume(dir)
	switch {
	case err != nil || c.singleNode():
		return v, err
	case v.Fenced != "":
		err = fencedError(v.Fenced)
	case v.singleNode():
		err = grow(dataDir, c)
	case v.Node == "":
		v.Node = c.NodeID
		err = v.write(dir)
	case v.Node != c.NodeID:
		err = fmt.Errorf("the data directory belongs to the node %q, and this is %q", v.Node, c.NodeID)
	case v.Outdated && !c.AutoReplace: // it may be what a late disk would have hidden (V11)
		err = fmt.Errorf("%w; %s", ErrOlderCopy, adviceOlderCopy)
	case v.Outdated:
		c.Logger.Warn("metastore: the data directory is an older copy; it joins as a new server")
		err = MarkRestored(dataDir)
	}
	if err != nil {
		return v, err
	}
	return readVolume(dir)
}
