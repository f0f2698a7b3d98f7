package move

import (
	"cmp"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"slices"

	"narad/cluster/transport/wire"
	"narad/committer"
	"narad/engine/ending"
	"narad/engine/topicdir"
	"narad/env"
	"narad/env/vfs"
	"narad/internal/metastore"
	"narad/segment"
)

// syncEvery bounds a copy's unsynced bytes, which a produce's sync may have to wait for.
const syncEvery = 2 << 20

var (
	errUnverifiable = errors.New("the copy cannot be verified")
	errNoRoom       = errors.New("not enough disk space for the copy")
)

// incoming is the copy that a target builds. Data and directory entries are synced before the
// manifest lists them, and after a crash or error, trim removes everything that it does not list.
// Nothing therefore relies on a sync that follows a failed one (vfs D4).
type incoming struct {
	topicdir.Manifest
	env      *env.Env
	dir      vfs.Dir
	identity uint64
}

// file is a segment or, if run is set, a run of the ledger. A run has a Base above the log's end,
// which no segment has.
type file struct {
	segment.File
	run string
}

func (f file) Name() string { return cmp.Or(f.run, f.File.Name()) }

// request asks for size bytes of f.
func (f file) request(place metastore.PartitionEpoch, at, size int64) *wire.ChunkRequest {
	return &wire.ChunkRequest{Place: wire.Place(place), Base: f.Base, Run: f.run, At: at, Size: size}
}

// fetcher reads a chunk of one of the source's files.
type fetcher func(f file, at int64) (wire.Chunk, error)

// openIncoming opens this epoch's copy, creating it if necessary.
func (t *target) openIncoming() (*incoming, error) {
	name := topicdir.Copy{
		Partition: t.at.Partition, Kind: topicdir.Incoming, Epoch: t.at.Epoch,
	}.Name()
	c := &incoming{env: t.env, identity: topicdir.Identity(t.at.Incarnation, t.at.Partition)}
	return c, t.node.Engine.InTopic(t.at, func(topic vfs.Dir) error {
		if !t.active() { // the engine may have installed the copy
			return errEnded
		}
		err := topicdir.ManifestFile.Read(topic, name+"/"+topicdir.ManifestName, &c.Manifest)
		fresh := errors.Is(err, fs.ErrNotExist)
		if fresh {
			c.Committed = -1
			err = errors.Join(vfs.RemoveAll(topic, name), topic.Mkdir(name), topic.Sync())
		}
		if err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
		c.dir, err = topic.OpenDir(name)
		if err != nil {
			return err
		}
		if !fresh && !c.Final {
			return nil
		}

		// An empty manifest keeps the next attempt from wiping the directory. A final one is saved
		// again because its first sync may not have succeeded (M5).
		if err = c.save(c.Manifest); err != nil {
			c.dir.Close()
		}
		return err
	})
}

// save durably replaces the manifest. After an error, c keeps the previous one.
func (c *incoming) save(m topicdir.Manifest) error {
	if err := topicdir.ManifestFile.Write(c.dir, topicdir.ManifestName, m); err != nil {
		return err
	}
	c.Manifest = m
	return nil
}

// has returns the durable size of a file.
func (c *incoming) has(base int64) (size int64, found bool) {
	i, found := slices.BinarySearchFunc(c.Files, base, func(f segment.File, base int64) int {
		return cmp.Compare(f.Base, base)
	})
	if !found {
		return 0, false
	}
	return c.Files[i].Size, true
}

// lacks returns the total size of goal's files and how much of it is missing from the copy.
func (c *incoming) lacks(goal topicdir.Manifest) (total, missing int64) {
	for _, f := range goal.Files {
		size, _ := c.has(f.Base)
		total += f.Size
		missing += f.Size - size
	}
	for _, r := range c.runsOf(goal) {
		total += r.Size()
	}
	for _, r := range c.missingRuns(goal) {
		missing += r.Size()
	}
	return total, missing
}

// fits returns an error if the disk is known not to have room for bytes more.
func (t *target) fits(c *incoming, bytes int64) error {
	space, err := vfs.SpaceOf(c.dir)
	need := bytes + t.node.Engine.MoveSpare(space.Total)
	if err == nil && bytes > 0 && space.Free < need {
		return fmt.Errorf("%w: %d bytes are free, %d are needed", errNoRoom, space.Free, need)
	}
	return nil
}

// trim makes the directory match the manifest.
func (c *incoming) trim() error { return c.trimWith(c.dir.Remove) }

// trimWith is like trim, but passes unlisted files to discard.
func (c *incoming) trimWith(discard func(name string) error) error {
	entries, err := c.dir.List()
	if err != nil {
		return err
	}
	// Files are removed from sizes as they are found intact.
	sizes := make(map[string]int64, len(c.Files))
	for _, f := range c.Files {
		sizes[f.Name()] = f.Size
	}
	for _, r := range c.runsOf(c.Manifest) {
		sizes[r.Name()] = r.Size()
	}
	for _, entry := range entries {
		switch size, listed := sizes[entry.Name]; {
		case entry.Name == topicdir.ManifestName, entry.Name == topicdir.ProgressName:
		case !listed:
			err = discard(entry.Name)
		case entry.Size > size:
			err = c.truncate(entry.Name, size)
		case entry.Size < size:
			continue
		}
		if err != nil {
			return err
		}
		delete(sizes, entry.Name)
	}
	if len(sizes) > 0 {
		return fmt.Errorf("%w: %d of its files are missing or too short", errUnverifiable, len(sizes))
	}
	return nil
}

func (c *incoming) truncate(name string, size int64) error {
	f, err := c.dir.Open(name)
	if err != nil {
		return err
	}
	defer f.Close()
	return errors.Join(f.Truncate(size), f.Sync())
}

// reach copies everything in goal that is missing, saving progress after each new file.
func (c *incoming) reach(goal topicdir.Manifest, fetch fetcher) error {
	for i, f := range goal.Files {
		size, found := c.has(f.Base)
		switch {
		case size > f.Size:
			return fmt.Errorf("%w: %s has shrunk at the source", errUnverifiable, f.Name())
		case found && size == f.Size:
			continue
		}
		if err := c.extend(file{File: f}, fetch); err != nil {
			return err
		}

		// Saving takes syncs, which a sealed partition's consumers should not wait for.
		isLast := i == len(goal.Files)-1
		if !found && !isLast && !goal.Sealed {
			part := cutAt(goal, goal.Files[:i+1], goal.Files[i+1].Base)
			part.Whole, part.Ledger = c.Whole, c.Ledger // M11
			if err := c.save(part); err != nil {
				return err
			}
		}
	}
	if err := c.copyRuns(goal, fetch); err != nil {
		return err
	}
	return c.save(goal)
}

// cutAt returns a manifest truncated to the records below end. An ack above end would hide the
// record that reuses its offset after a promotion (MOV-11).
func cutAt(m topicdir.Manifest, files []segment.File, end int64) topicdir.Manifest {
	below, _ := slices.BinarySearch(m.Ahead, end)
	m.Files, m.End = files, end
	m.Sealed = false
	m.Committed = min(m.Committed, end-1)
	m.Ahead = m.Ahead[:below]
	return m
}

// extend durably copies one file up to its goal size.
func (c *incoming) extend(goal file, fetch fetcher) error {
	at, found := c.has(goal.Base)
	open := c.dir.Create
	if found {
		open = c.dir.Open
	}
	f, err := open(goal.Name())
	if err != nil {
		return err
	}
	defer f.Close()

	synced := at
	for at < goal.Size {
		chunk, err := fetch(goal, at)
		if err != nil {
			return err
		}
		if err := writeChunk(f, at, chunk); err != nil {
			return err
		}
		at += int64(len(chunk.Data))
		if at == goal.Size || at-synced >= syncEvery {
			if err := f.Sync(); err != nil {
				return err
			}
			synced = at
		}
	}

	if found {
		return nil
	}
	return c.dir.Sync() // for the new file's directory entry
}

// writeChunk writes a chunk, reads it back and verifies it against the source's checksum.
func writeChunk(f vfs.File, at int64, chunk wire.Chunk) error {
	if _, err := f.WriteAt(chunk.Data, at); err != nil {
		return err
	}
	if _, err := f.ReadAt(chunk.Data, at); err != nil {
		return err
	}
	if crc32.Checksum(chunk.Data, castagnoli) != chunk.Sum {
		return fmt.Errorf("the chunk at byte %d does not match its checksum", at)
	}
	return nil
}

// recovered opens the copy as the engine will, and returns the extent of its log.
func (c *incoming) recovered() (files []segment.File, end int64, err error) {
	if err := c.trim(); err != nil { // drops files that retention has removed at the source
		return nil, 0, err
	}
	log, err := openLog(c.env, c.dir, c.identity)
	if err != nil {
		return nil, 0, err
	}
	files, end = log.Files()
	return files, end, log.Close()
}

// openLog opens a copy's log. It reports damage as errUnverifiable.
func openLog(e *env.Env, dir vfs.Dir, identity uint64) (*segment.Log, error) {
	log, err := segment.Open(e, dir, segment.Options{Identity: identity})
	if _, damaged := errors.AsType[*segment.DamageError](err); damaged {
		err = fmt.Errorf("%w: %w", errUnverifiable, err)
	}
	return log, err
}

// verify checks that the copy ends where its source did.
func (c *incoming) verify() error {
	_, end, err := c.recovered()
	if err == nil && end != c.End {
		return fmt.Errorf("%w: it ends before offset %d, its source before %d",
			errUnverifiable, end, c.End)
	}
	return err
}

// finishForPromotion finalizes the copy with the records that it actually has.
func (c *incoming) finishForPromotion() error {
	files, end, err := c.recovered()
	if err != nil {
		return err
	}
	return c.finish(cutAt(c.Manifest, files, end))
}

// finish writes the consumer state, the cursors, the endings and the ledger, making the directory a
// complete partition (M5).
func (c *incoming) finish(m topicdir.Manifest) error {
	acks := committer.State{Committed: m.Committed, Ahead: m.Ahead}
	if err := committer.Seed(c.dir, c.identity, acks); err != nil {
		return err
	}
	if cursors, found := parseCursors(m.Cursors); found {
		if err := cursors.Write(c.dir); err != nil {
			return err
		}
	}
	if len(m.Endings) > 0 {
		if err := vfs.ReplaceFile(c.dir, ending.FileName, m.Endings); err != nil {
			return err
		}
	}
	if err := c.writeLedger(m); err != nil {
		return err
	}
	m.Final = true
	return c.save(m)
}
