package committer

import (
	"errors"
	"fmt"
	"io/fs"

	"narad/env/vfs"
)

// offsetFileStep brings a partition's consumer.offset up to date.
func (c *Committer) offsetFileStep(p *consumerFile) {
	c.withFile(p, func(p *consumerFile) {
		if p.offsetFileBehind() {
			c.writeOffsetFile(p)
		}
	})
}

// writeOffsetFile writes the durable frontier to consumer.offset.
//
// The file is synced only after 30 s without a change, and on Close. That is enough because
// recovery takes the frontier from consumer.ahead (COM-32).
//
// If p.offsetExact is set, the file already holds the frontier and only the sync is outstanding.
func (c *Committer) writeOffsetFile(p *consumerFile) {
	durably := c.force || p.offsetExact
	ev := OffsetFileWritten{Key: p.key, Frontier: p.durable, Durable: durably}
	done, err := c.overwriteQuickly(p, durably)
	if !done {
		ev.Created, err = c.writeOffsetFileByPath(p, durably)
		if ev.Created {
			ev.Durable = true // replacing a file always syncs it
		}
	}
	if err == errElsewhere {
		c.abandon(p)
		return
	}

	ev.End = c.env.Now()
	if err != nil {
		ev.Err = fmt.Errorf("committer: write consumer.offset of %v: %w", p.key, err)
		c.fail(ev.Err)
		c.change(p, func() {
			p.recheck = true
			p.offsetFileFailed(ev.End)
		})
	} else {
		c.change(p, func() { p.wroteOffsetFile(ev.Frontier, ev.Durable, ev.End) })
	}
	c.o.Event(ev)
}

// overwriteQuickly is the fast path of writeOffsetFileByPath, for when the file exists and the file
// system can open it and its directory in one call. If done is false, nothing was modified.
func (c *Committer) overwriteQuickly(p *consumerFile, durably bool) (done bool, err error) {
	w, ok := c.o.Root.(vfs.Walker)
	if !ok || p.offsetNameUnsynced {
		return false, nil
	}
	// Anything unexpected is left to the slow path, which can tell the causes apart.
	f, dir, err := w.OpenWithin(p.path, OffsetFile)
	if err != nil {
		return false, nil
	}
	defer f.Close()

	if dir != p.dir || vfs.StillAt(c.o.Root, p.path, p.dir) != nil {
		return false, nil
	}
	if size, err := f.Size(); err != nil || size != offsetSize {
		return false, nil
	}
	return true, overwrite(f, p.durable, durably)
}

// writeOffsetFileByPath opens p's directory and writes consumer.offset in it.
func (c *Committer) writeOffsetFileByPath(p *consumerFile, durably bool) (created bool, err error) {
	dir, err := c.openDir(p.path)
	if err != nil {
		return false, err
	}
	defer dir.Close()
	return c.writeOffsetFileIn(p, dir, durably)
}

// writeOffsetFileIn overwrites consumer.offset in dir, or replaces it if it cannot be overwritten
// safely. It returns errElsewhere unless dir is the primed directory and is still at p's path (C4).
func (c *Committer) writeOffsetFileIn(p *consumerFile, dir vfs.Dir, durably bool) (created bool, err error) {
	if dir.ID() != p.dir {
		return false, errElsewhere
	}

	f, err := dir.Open(OffsetFile)
	exists := err == nil
	if exists {
		defer f.Close()
	} else if !errors.Is(err, fs.ErrNotExist) {
		return false, err
	}
	if err := c.checkDir(p.path, p.dir); err != nil {
		return false, err
	}
	if exists {
		size, err := f.Size()
		if err != nil {
			return false, err
		}
		if size == offsetSize && !p.offsetNameUnsynced {
			return false, overwrite(f, p.durable, durably)
		}
	}

	// Replace the file atomically. If a new file's size became durable before its contents, readers
	// would see frontier 0.
	naming := c.o.Naming(p.key)
	naming.Lock()
	defer naming.Unlock()
	err = vfs.ReplaceFile(dir, OffsetFile, encodeOffset(p.durable))
	p.offsetNameUnsynced = err != nil
	return true, err
}

// overwrite updates consumer.offset in place with a single-sector write.
func overwrite(f vfs.File, frontier int64, durably bool) error {
	_, err := f.WriteAt(encodeOffset(frontier), 0)
	if err == nil && durably {
		err = f.Sync()
	}
	return err
}
