package move

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"hash/crc32"
	"slices"
	"strings"

	"narad/cluster"
	"narad/cluster/transport/rpc"
	"narad/cluster/transport/wire"
	"narad/engine/topicdir"
	"narad/env/vfs"
	"narad/internal/metastore"
)

// An interrupted copy cannot simply be continued: its tail may be unsynced, and between two epochs
// the source may have been repaired or restored. So it serves as a cache. A cached chunk is used if
// it has the source's SHA-256, and is then written and synced like a fetched one (M10).

const (
	// partialSuffix marks a segment or run that an attempt did not finish.
	partialSuffix = ".partial"
	// cacheSpeedup is how much faster than the throttle cached chunks are copied. They save network
	// bandwidth but still load the disks.
	cacheSpeedup = 32
)

var errResumable = errors.New("a move may resume from the copy")

// keepPartial keeps the longest unfinished version of a segment or run, and removes other files.
func (c *incoming) keepPartial(name string) error {
	if strings.HasSuffix(name, partialSuffix) {
		return nil
	}
	partial := name + partialSuffix
	isData := strings.HasSuffix(name, ".log") || strings.HasSuffix(name, ".run")
	if isData && sizeOf(c.dir, name) > sizeOf(c.dir, partial) {
		return errors.Join(ignoreMissing(c.dir.Remove(partial)), c.dir.Rename(name, partial))
	}
	return c.dir.Remove(name)
}

func sizeOf(dir vfs.Dir, name string) int64 {
	info, _ := dir.Stat(name) // a file that cannot be read counts as empty
	return info.Size
}

// largestAborted returns the name of the largest incoming copy from an epoch before at, or "".
func largestAborted(topic vfs.Dir, at metastore.PartitionEpoch) (name string) {
	entries, _ := topic.List() // after an error the move starts from scratch
	var peak int64
	for _, entry := range entries {
		c, _ := topicdir.ParseCopy(entry.Name)
		if c.Kind != topicdir.Incoming || c.Partition != at.Partition || c.Epoch >= at.Epoch {
			continue
		}
		if size := logBytes(topic, entry.Name); size > peak {
			name, peak = entry.Name, size
		}
	}
	return name
}

// logBytes returns the size of a copy's segments, including partial ones, or 0 if it is unreadable.
func logBytes(topic vfs.Dir, name string) (size int64) {
	dir, err := topic.OpenDir(name)
	if err != nil {
		return 0
	}
	defer dir.Close()
	entries, _ := dir.List()
	for _, entry := range entries {
		if strings.Contains(entry.Name, ".log") {
			size += entry.Size
		}
	}
	return size
}

// resumable reports whether an aborted copy is worth its space: the partition still has the same
// owner, and is moving here or is likely to.
func (l *leftover) resumable(s *metastore.State, a metastore.Assignment) (keep bool) {
	me, _ := s.Member(l.node.ID())
	owner, _ := s.Member(a.Owner)
	likelyTarget := !a.Moving() && me.Receives() && (owner.Draining || me.Filling)
	expected := a.Target == me.ID || likelyTarget
	sameOwner := a.Since <= l.Epoch
	if !expected || !sameOwner || l.mover.needsRoom() {
		return false
	}
	now := l.at
	now.Epoch = a.Epoch
	_ = l.node.Engine.InTopic(now, func(topic vfs.Dir) error {
		keep = largestAborted(topic, now) == l.Name()
		return nil
	})
	return keep
}

// needsRoom reports whether produces or an inbound move are short of disk space.
func (m *Mover) needsRoom() bool {
	return m.node.Engine.Ingress().Full || slices.ContainsFunc(m.all(), func(mv *move) bool {
		return mv.target != nil && mv.target.report().Failure == cluster.TargetFull
	})
}

// chunkCache reads chunks left by earlier attempts. A local error is a cache miss.
type chunkCache struct {
	target  *target
	own     vfs.Dir
	aborted vfs.Dir // may be nil
	skip    int64   // base of the file of the last miss, or -1
}

func (t *target) openCache(c *incoming) *chunkCache {
	cache := &chunkCache{target: t, own: c.dir, skip: -1}
	if !c.Whole {
		_ = t.node.Engine.InTopic(t.at, func(topic vfs.Dir) (err error) {
			if name := largestAborted(topic, t.at); name != "" {
				cache.aborted, err = topic.OpenDir(name)
			}
			return err
		})
	}
	return cache
}

func (c *chunkCache) close() {
	if c.aborted != nil {
		c.aborted.Close()
	}
}

// fetch returns a file's next chunk, or an empty chunk on a miss.
func (c *chunkCache) fetch(f file, at int64) (wire.Chunk, error) {
	if f.Base == c.skip {
		return wire.Chunk{}, nil
	}
	t := c.target
	c.skip = f.Base // every return below is a miss, except the last
	size := min(f.Size-at, t.throttle.chunk()*cacheSpeedup, wire.MaxChunk)
	data := c.read(f.Name(), at, size)
	if data == nil {
		return wire.Chunk{}, nil
	}
	q := f.request(t.at, at, int64(len(data)))
	t.ended.WaitUntil(t.throttle.turn(t.env.Now(), q.Size/cacheSpeedup))
	var theirs wire.Raw
	err := t.call(rpc.Call{Peer: t.from, Op: wire.OpDigest, Body: q, Budget: chunkBudget}, &theirs)
	if wire.StatusOf(err) == 0 { // the source did not respond
		return wire.Chunk{}, err
	}
	// An error response is a miss too: the request for the chunk itself will report it.
	if ours := sha256.Sum256(data); !bytes.Equal(ours[:], theirs) {
		return wire.Chunk{}, nil
	}
	c.skip = -1
	return wire.Chunk{Data: data, Sum: crc32.Checksum(data, castagnoli)}, nil
}

// read returns cached bytes of a file, from this copy or else from the aborted one, or nil.
func (c *chunkCache) read(name string, at, size int64) []byte {
	data := readUpTo(c.own, name+partialSuffix, at, size)
	for _, name := range []string{name, name + partialSuffix} {
		if data == nil && c.aborted != nil {
			data = readUpTo(c.aborted, name, at, size)
		}
	}
	return data
}

// readUpTo returns 1 to size bytes of a file, or nil.
func readUpTo(dir vfs.Dir, name string, at, size int64) []byte {
	size = min(size, sizeOf(dir, name)-at)
	if size <= 0 {
		return nil
	}
	f, err := dir.Open(name)
	if err != nil {
		return nil
	}
	defer f.Close()
	data := make([]byte, size)
	if _, err := f.ReadAt(data, at); err != nil {
		return nil
	}
	return data
}

func (m *Mover) serveDigest(r *rpc.Request) (wire.Message, error) {
	var q wire.ChunkRequest
	s, err := m.admit(r, &q, &q.Place)
	if err != nil {
		return nil, err
	}
	chunk, err := s.readChunk(&q)
	if err != nil {
		return nil, err
	}
	sum := sha256.Sum256(chunk.Data)
	return new(wire.Raw(sum[:])), nil
}
