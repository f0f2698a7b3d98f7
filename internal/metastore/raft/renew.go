package raft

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
	beforeDir = "raft.before" // the directory that was replaced last
)

// Summary describes the metadata in a data directory.
type Summary struct {
	Node string
	// Term and Index name the last entry of the log. Of two logs of one cluster, the one with the
	// higher term is the better one. At equal terms the index decides.
	Term, Index uint64
	Version     uint64 // number of changes
	Topics      int
	Servers     []string // names of the nodes in the configuration

	state *metastore.State
	seats seats
}

// Describe returns the metadata that [Recover] would keep. It changes nothing. The node must be
// stopped.
func Describe(dataDir string) (Summary, error) {
	dir := filepath.Join(dataDir, raftDir)
	now, err := summarise(dir)
	if err != nil || !awaitsCluster(dir) {
		return now, err
	}
	before, err := summarise(filepath.Join(dataDir, beforeDir))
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
	return v.Restored && !v.Settled
}

func summarise(dir string) (Summary, error) {
	found, err := look(dir, &snapshots{dir: filepath.Join(dir, snapshotsDir)})
	if err != nil {
		return Summary{}, err
	}
	defer found.close()
	state, err := found.state()
	if err != nil {
		return Summary{}, err
	}
	s := Summary{
		Node: found.volume.Node, Version: state.Sequence(), Topics: state.Topics(),
		Term:  max(found.log.lastTerm, found.newest().Term),
		Index: max(found.log.last, found.newest().Index), state: state, seats: found.servers,
	}
	for _, server := range found.servers {
		s.Servers = append(s.Servers, nodeOf(server.ID))
		s.Node = cmp.Or(s.Node, nodeOf(server.ID))
	}
	slices.Sort(s.Servers)
	return s, nil
}

// Restored declares that a data directory is an older copy, or that its metadata is damaged (V3).
// At its next start the node joins as a new server and gets the metadata from the leader. Messages
// stay as they are. The node must be stopped; otherwise the error is [vfs.ErrLocked].
func Restored(dataDir string) error {
	dir := filepath.Join(dataDir, raftDir)
	if !exists(dir) && !exists(filepath.Join(dataDir, topicsDir)) {
		return fmt.Errorf("%s is not the data directory of a node", dataDir)
	}
	return renew(dataDir, Config{}.withDefaults(), func() (blueprint, error) {
		old, _ := readVolume(dir) // without a readable file, the next start names the node
		return blueprint{volume: volume{Node: old.Node, Name: randomName(), Restored: true}}, nil
	})
}

// Recover makes a data directory the only server of a new cluster, with all metadata that it has
// (V6). It is for a cluster that has lost the majority of its volumes for good. The other nodes
// join with an empty directory, or after [Restored]. The node must be stopped; otherwise the error
// is [vfs.ErrLocked].
func Recover(dataDir string) (kept Summary, err error) {
	err = renew(dataDir, Config{}.withDefaults(), func() (blueprint, error) {
		if kept, err = Describe(dataDir); err != nil {
			return blueprint{}, err
		}
		if kept.Index == 0 {
			return blueprint{}, errors.New("the volume has no metadata: recover another node")
		}
		old, _ := kept.seats.ofNode(kept.Node)
		state := kept.state.Recovered(time.Now().UnixMilli())
		return firstServer(kept.seats.cluster(), kept.Node, addrOf(old), state), nil
	})
	return kept, err
}

// grow makes the directory of a lone node the first server of a cluster.
func grow(dataDir string, c Config) error {
	return renew(dataDir, c, func() (blueprint, error) {
		had, err := Describe(dataDir)
		if err != nil {
			return blueprint{}, err
		}
		if had.seats.cluster() != "" {
			path := filepath.Join(dataDir, raftDir, volumeFile)
			return blueprint{}, &metastore.CorruptError{File: path, Why: "it is missing"}
		}
		for _, p := range c.Peers {
			if p.ID != c.NodeID && inCluster(c, p.Addr) {
				return blueprint{}, rivalError(p.ID)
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

func firstServer(formerCluster, node, addr string, state *metastore.State) blueprint {
	v := volume{Node: node, Name: randomName(), Settled: true}
	return blueprint{v, seats{seat(newClusterName(formerCluster), v.id(), addr)}, state}
}

// renew replaces the directory raft in one step. plan runs while no process uses the directory.
func renew(dataDir string, c Config, plan func() (blueprint, error)) error {
	root, err := vfs.OS{}.OpenRoot(dataDir, false)
	if err != nil {
		return err
	}
	defer root.Close()
	lock, err := root.Lock(lockFile)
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
	if err := draft(dataDir, c, from); err != nil {
		return err
	}
	if dir := filepath.Join(dataDir, raftDir); exists(dir) && !awaitsCluster(dir) {
		if err := errors.Join(os.RemoveAll(filepath.Join(dataDir, beforeDir)), root.Sync()); err != nil {
			return err
		}
	}
	if err := renameDurably(root, newDir, nextDir); err != nil {
		return err
	}
	return finishRenewal(root)
}

// resumeRenewal finishes a renewal that a crash has interrupted.
func resumeRenewal(root vfs.Dir) error {
	if _, err := root.Stat(nextDir); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	lock, err := root.Lock(lockFile)
	if err != nil {
		return err
	}
	defer lock.Close()
	return finishRenewal(root)
}

// finishRenewal puts raft.next in place, if it exists. It may be repeated after a crash.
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

// adopt returns the volume of the data directory, after it has made it fit the configuration.
func adopt(dataDir string, c Config) (volume, error) {
	dir := filepath.Join(dataDir, raftDir)
	v, err := readVolume(dir)
	switch {
	case err != nil || c.lone():
		return v, err
	case v.Fenced != "":
		err = fencedError(v.Fenced)
	case v.lone():
		err = grow(dataDir, c)
	case v.Node == "":
		v.Node = c.NodeID
		err = v.write(dir)
	case v.Node != c.NodeID:
		err = fmt.Errorf("the data directory belongs to the node %q, and this is %q", v.Node, c.NodeID)
	case v.Outdated:
		c.Logger.Warn("metastore: the data directory is an older copy; it joins as a new server")
		err = Restored(dataDir)
	}
	if err != nil {
		return v, err
	}
	return readVolume(dir)
}
