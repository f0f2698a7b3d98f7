package sim

import (
	"path"
	"slices"
	"strings"

	"narad/env"
	"narad/env/vfs"
	"narad/sim/disk"
)

// A missing sync does harm only if power is lost before some other sync happens to cover the
// change. So each process keeps its own account of what its tasks have changed and not synced,
// which depends neither on luck nor on the disk's personality.

// Unsynced is a change whose sync has not begun, although the task that made it has moved on. A
// task that meets a disk fault is released from its earlier changes.
type Unsynced struct {
	Op   Op     // OpWrite or OpResize for contents; OpCreate, OpRename or OpRemove for a name
	Path string // as opened; the target of a rename
	Task string
	// Before is the target of the rename that the task is about to make. It is "" if the task is
	// ending or going idle.
	Before string
}

// change is an Unsynced whose task is still at work.
type change struct {
	task *task
	ino  disk.Ino // the file or directory to sync
	op   Op
	path string
}

// fileChange is a file call that is not a read or a lookup.
type fileChange struct {
	at   env.Instant
	path string
}

// LastChange returns the true time and path of the last file call that was not a read or a lookup.
func (m *Machine) LastChange() (env.Instant, string) { return m.lastChange.at, m.lastChange.path }

// changed records a change to a name, unless it failed with err, which it returns.
func (d *dir) changed(op Op, name string, err error) error {
	if err != nil {
		d.p.failed(err)
		return err
	}
	at := d.at(name)
	if op == OpRemove { // syncing the removal is then enough
		d.p.forgetChanges(func(c change) bool {
			rest, found := strings.CutPrefix(c.path, at)
			return found && (rest == "" || rest[0] == '/')
		})
	}
	d.p.addChange(d.parentOf(name), op, at)
	return nil
}

// parentOf returns the directory that holds name, which may have several elements.
func (d *dir) parentOf(name string) disk.Ino {
	if !strings.Contains(name, "/") {
		return d.ino()
	}
	info, _ := d.inner.Stat(path.Dir(name))
	return disk.Ino(info.ID.Inode)
}

// rename also reports the running task's changes, because a rename commits what came before. The
// source's name need not be durable.
func (d *dir) rename(source, target string) error {
	p, from, parent := d.p, d.at(source), d.parentOf(source)
	if err := d.inner.Rename(source, target); err != nil {
		return err
	}
	p.forgetChanges(func(c change) bool { return c.ino == parent && c.path == from })
	p.reportChanges(p.w.current, d.at(target))
	// Other tasks may give up on a directory that has been moved away.
	p.forgetChanges(func(c change) bool { return strings.HasPrefix(c.path, from+"/") })
	for i := range p.unsynced {
		if p.unsynced[i].path == from {
			p.unsynced[i].path = d.at(target)
		}
	}
	to := d.parentOf(target)
	p.addChange(to, OpRename, d.at(target))
	if to != parent {
		p.addChange(parent, OpRename, d.at(target))
	}
	return nil
}

// changed records a change to the contents, unless it failed with err.
func (f *file) changed(op Op, err error) {
	if err != nil {
		f.p.failed(err)
		return
	}
	f.p.addChange(f.ino(), op, f.path)
}

// failed releases the running task from its changes if the disk is full.
func (p *Process) failed(err error) {
	if vfs.IsNoSpace(err) {
		p.dropChanges(p.w.current)
	}
}

func (p *Process) dropChanges(t *task) {
	p.forgetChanges(func(c change) bool { return c.task == t })
}

func (p *Process) addChange(ino disk.Ino, op Op, path string) {
	c := change{p.w.current, ino, op, path}
	if c.task != nil && p.machine.OnUnsynced != nil && !slices.Contains(p.unsynced, c) {
		p.unsynced = append(p.unsynced, c)
	}
}

func (p *Process) forgetChanges(match func(change) bool) {
	p.unsynced = slices.DeleteFunc(p.unsynced, match)
}

// syncs records that a sync of a file or directory begins.
func (p *Process) syncs(ino disk.Ino) {
	p.forgetChanges(func(c change) bool { return c.ino == ino })
}

func (p *Process) reportChanges(t *task, before string) {
	for _, c := range p.unsynced {
		if c.task == t && !p.dead {
			p.machine.OnUnsynced(Unsynced{c.op, c.path, t.name, before})
		}
	}
}

// finishChanges reports and forgets the changes of a task that is ending or going idle.
func (p *Process) finishChanges(t *task) {
	if len(p.unsynced) > 0 {
		p.reportChanges(t, "")
		p.dropChanges(t)
	}
}
