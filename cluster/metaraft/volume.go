package metaraft

import (
	"crypto/rand"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"narad/env/vfs"
	"narad/internal/metastore"

	hraft "github.com/hashicorp/raft"
)

const volumeFile = "volume" // in raft/; absent on a single node

// volume identifies the directory as a cluster server.
type volume struct {
	Node string `json:"node"` // empty until the first start
	Name string `json:"name"` // random
	// Restored means that the data directory holds messages from a cluster, so it must never
	// bootstrap another.
	Restored bool `json:"restored,omitempty"`
	// Admitted means that every live member has learned that this server is a voter (V5).
	Admitted bool `json:"settled,omitempty"`
	// Outdated means that a peer has detected an older copy; see ErrOlderCopy.
	Outdated bool `json:"outdated,omitempty"`
	// Fenced is the reason why this volume must never serve again (V7, V8), or empty.
	Fenced string `json:"fenced,omitempty"`
	// Duplicate is the reason why this volume must never join: its node name was in use (V9).
	Duplicate string `json:"duplicate,omitempty"`
}

// storedVolume is the JSON content of volumeFile.
type storedVolume struct {
	volume
	// Checksum is the result of sum. An older release leaves it out.
	Checksum *uint32 `json:"checksum,omitempty"`
}

// sum returns the CRC-32 of v's JSON.
func (v volume) sum() uint32 {
	b, _ := json.Marshal(v) // strings and booleans cannot fail
	return crc32.ChecksumIEEE(b)
}

func randomName() string {
	var b [8]byte
	rand.Read(b[:])
	return hex.EncodeToString(b[:])
}

// readVolume reads volumeFile. It returns the zero value for a single node.
func readVolume(dir string) (volume, error) {
	stored, err := readStoredVolume(dir)
	return stored.volume, err
}

func readStoredVolume(dir string) (v storedVolume, err error) {
	path := filepath.Join(dir, volumeFile)
	b, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return v, nil
	}
	if err != nil {
		return v, err
	}
	// An unknown field is an error, because a flipped bit in a key would drop its value.
	if err := decode(b, &v); err != nil || v.Name == "" {
		return storedVolume{}, &metastore.CorruptError{File: path, Why: "it names no volume"}
	}
	if v.Checksum != nil && *v.Checksum != v.sum() {
		return storedVolume{}, &metastore.CorruptError{File: path, Why: "it fails its checksum"}
	}
	return v, nil
}

// addVolumeChecksum rewrites a volumeFile that has no checksum. If that fails, as on a full disk,
// the file stays usable and the next start tries again.
func addVolumeChecksum(dir string) {
	if v, err := readStoredVolume(dir); err == nil && !v.singleNode() && v.Checksum == nil {
		_ = v.write(dir)
	}
}

// write durably replaces the file.
func (v volume) write(dir string) error {
	sum := v.sum()
	b, err := json.Marshal(storedVolume{v, &sum})
	if err != nil {
		return err
	}
	d, err := vfs.OS{}.OpenRoot(dir, false)
	if err != nil {
		return err
	}
	defer d.Close()
	return vfs.ReplaceFile(d, volumeFile, b)
}

// updateVolume durably modifies an open store's volume file.
func (s *Store) updateVolume(change func(*volume)) error {
	s.volumeMu.Lock()
	defer s.volumeMu.Unlock()
	v, err := readVolume(s.dir)
	if err != nil {
		return err
	}
	change(&v)
	return v.write(s.dir)
}

func (v volume) singleNode() bool { return v.Name == "" }

// id returns the Raft server ID (V1).
func (v volume) id() hraft.ServerID { return hraft.ServerID(v.Node + "/" + v.Name) }

// splitID splits a server ID into its parts. A single node has no volume.
func splitID(id hraft.ServerID) (node, volume string) {
	node, volume, _ = strings.Cut(string(id), "/")
	return node, volume
}

func nodeOf(id hraft.ServerID) string {
	node, _ := splitID(id)
	return node
}

// newVoter returns a voter for a configuration. hashicorp/raft treats the address as an opaque
// unique string, so it also carries the cluster name, which thereby reaches each server in its
// first entry.
func newVoter(cluster string, id hraft.ServerID, addr string) hraft.Server {
	_, volume := splitID(id)
	text := fmt.Sprintf("%s/%s@%s", cluster, volume, addr)
	return hraft.Server{ID: id, Address: hraft.ServerAddress(text)}
}

// addrOf returns the host and port of a server.
func addrOf(s hraft.Server) string {
	_, addr, _ := strings.Cut(string(s.Address), "@")
	return addr
}

// configuration is a Raft cluster configuration.
type configuration []hraft.Server

// cluster returns the cluster name, or "" for a single node or an empty volume.
func (all configuration) cluster() string {
	for _, s := range all {
		if name, _, found := strings.Cut(string(s.Address), "/"); found {
			return name
		}
	}
	return ""
}

// newClusterName returns a random name. A recovered cluster's name ends in its predecessor's.
func newClusterName(predecessor string) string {
	return strings.TrimSuffix(randomName()+"."+predecessor, ".")
}

// recoveredFrom reports whether cluster descends from predecessor through one or more recoveries.
func recoveredFrom(cluster, predecessor string) bool {
	return strings.HasSuffix(cluster, "."+predecessor)
}

// ofNode returns a node's server, regardless of its volume.
func (all configuration) ofNode(node string) (hraft.Server, bool) {
	for _, s := range all {
		if nodeOf(s.ID) == node {
			return s, true
		}
	}
	return hraft.Server{}, false
}

// find returns the server with exactly this ID.
func (all configuration) find(id hraft.ServerID) (hraft.Server, bool) {
	if s, found := all.ofNode(nodeOf(id)); found && s.ID == id {
		return s, true
	}
	return hraft.Server{}, false
}

func (all configuration) votes(id hraft.ServerID) bool {
	s, found := all.find(id)
	return found && s.Suffrage == hraft.Voter
}

// majority reports whether more than half of the voters meet a condition.
func (all configuration) majority(meets func(hraft.ServerID) bool) bool {
	voters, met := 0, 0
	for _, s := range all {
		if s.Suffrage != hraft.Voter {
			continue
		}
		voters++
		if meets(s.ID) {
			met++
		}
	}
	return met > voters/2
}
