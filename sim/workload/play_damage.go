package workload

import (
	"bytes"
	"fmt"
	"path"
	"slices"
	"strings"

	"narad/env"
	"narad/env/vfs"
	"narad/sim"
	"narad/sim/scenario"
)

// This file damages the files that a scenario names. play_losses.go decides what that may cost.

// damage is a change to one file or directory.
type damage struct {
	diskFile
	word string
	node *node
	at   int // the byte that was hit

	struckAt env.Instant
	// records has the messages that it has made unreadable, if it has harmed nothing but records.
	records []int
	// evident is set for a flipped bit or a bad sector in a message. A checksum or a read error
	// reveals such damage, so the node must report it, and must go on serving the other messages.
	evident bool
}

// whileDown kills n's process, and then calls do in another task. If the current task belongs to
// that process, whileDown does not return.
func (p *player) whileDown(a *aim, n *node, do func()) {
	p.striking.Go("nemesis", func() {
		n.m.CrashProcess()
		do()
	})
	a.kill(n, sim.ProcessCrash)
}

func (p *player) backUp(st *scenario.Step) {
	nodes := p.selected(st.Nodes)
	if len(nodes) == 0 {
		nodes = p.nodes
	}
	for _, n := range nodes {
		p.backups[n.m.Disk()] = n.m.Disk().Durable()
	}
}

func (p *player) revertMetadata(a *aim, n *node) {
	p.whileDown(a, n, func() {
		if !p.cluster.rollBackReplica(n) {
			a.res.Missed = n.name + " has no earlier metadata"
		}
	})
}

func (p *player) damageWhileDown(a *aim, n *node) {
	p.whileDown(a, n, func() { p.damageFiles(a, n) })
}

// damageFiles damages one of the files of n that a fault names, or all of them.
func (p *player) damageFiles(a *aim, n *node) {
	targets := p.targets(a, n)
	if len(targets) == 0 {
		return
	}
	if !a.Damage.All {
		targets = []damage{pick(p.w, targets...)}
	}
	a.res.Missed = ""
	d := n.m.Disk()
	p.disks.Inspect(d)
	capacity := d.Capacity()
	d.SetCapacity(0) // a full disk can be damaged too
	for _, t := range targets {
		t.struckAt, t.records = p.w.Now(), t.recordsHit()
		t.evident = (t.word == "flip-bit" || t.word == "bad-sector") && p.hitsPayload(t)
		p.noteDamage(t)
		p.damagedFiles = append(p.damagedFiles, t)
		a.res.Damaged = append(a.res.Damaged, scenario.NodePath{Node: n.name, Path: t.path})
		how := t.path + " " + p.apply(t)
		p.w.Notef(sim.FaultLine, "nemesis: on %s, %s", n.name, how)
		a.res.Detail += "; " + strings.TrimPrefix(how, "data/")
	}
	d.SetCapacity(capacity)
	if n.isDown() {
		d.SyncAll()
	}
	p.noteHiddenCuts(n)
}

// noTarget says why a fault has found nothing to damage.
func noTarget(a *aim) string {
	switch {
	case a.Word == "revert":
		return "no such file of a topic is both in the backup and on the disk"
	case a.Damage.Message != "":
		return fmt.Sprintf("no such file had the message %q, or only compressed; "+
			"a sleep gives it time to get there", a.Damage.Message)
	}
	return "no such file had any data there; it may take a sleep, or a step that writes it"
}

// targets returns the places on n's disk that a fault can hit, at most one in each file.
func (p *player) targets(a *aim, n *node) (list []damage) {
	d := n.m.Disk()
	for _, f := range filesUnder(d, "data") {
		if f.path == "data" || !scenario.MatchesFile(a.Damage.File, f.path) {
			continue
		}
		t := damage{diskFile: f, word: a.Word, node: n}
		// A directory is removed or reverted as a whole.
		outermost := path.Dir(f.path) == "data" || !scenario.MatchesFile(a.Damage.File, path.Dir(f.path))
		var found bool
		switch {
		case a.Word == "remove":
			found = outermost
		case a.Word == "revert":
			backup := p.backups[d]
			found = outermost && isUnder(f.path, "data/topics") && backup != nil && filesUnder(backup, f.path) != nil
		case !f.dir:
			t.at, found = p.position(a.Damage, contents(d, f))
		}
		if found {
			list = append(list, t)
		}
	}
	return list
}

// position picks the byte of a file that is to be hit.
func (p *player) position(want scenario.Damage, b []byte) (at int, found bool) {
	switch {
	case want.Message != "":
		id, sent := p.numbers[want.Message]
		if !sent {
			return 0, false
		}
		payload := p.sent[id].Payload
		at = bytes.LastIndex(b, payload)
		return at + p.w.Choose(len(payload)), at >= 0
	case want.Byte != nil:
		return *want.Byte, *want.Byte < len(b)
	case len(b) == 0:
		return 0, false
	}
	// Files are padded with zeros, where most damage would change nothing.
	var used []int
	for at := 0; at < len(b); at += vfs.SectorSize {
		if len(usedPart(b, at)) > 0 {
			used = append(used, at)
		}
	}
	if used == nil {
		return p.w.Choose(len(b)), true
	}
	at = pick(p.w, used...)
	return at + p.w.Choose(len(usedPart(b, at))), true
}

// usedPart returns the sector that begins at an offset, without its trailing zeros.
func usedPart(b []byte, at int) []byte {
	return bytes.TrimRight(b[at:min(at+vfs.SectorSize, len(b))], "\x00")
}

// sector returns the offset of the sector that was hit.
func (t damage) sector() int { return t.at - t.at%vfs.SectorSize }

// page returns the offset of the page that was hit.
func (t damage) page() int { return t.at - t.at%vfs.PageSize }

// apply does the damage, and describes it.
func (p *player) apply(t damage) (how string) {
	d := t.node.m.Disk()
	switch t.word {
	case "remove":
		p.removeAll(d, t.path)
		return "was removed"
	case "revert":
		p.removeAll(d, t.path)
		p.copyAll(p.backups[d], t.path, d, t.path)
		return "is from the backup"
	case "bad-sector":
		p.must(d.Sync(t.ino))
		t.node.m.Spoil(t.path, t.ino, int64(t.at))
		return fmt.Sprint("cannot be read in the page at byte ", t.page())
	case "truncate":
		p.must(d.Truncate(t.ino, int64(t.at)))
		return fmt.Sprint("was cut at byte ", t.at)
	}
	b := contents(d, t.diskFile)
	switch t.word {
	case "zero-sector":
		p.must(d.WriteAt(t.ino, make([]byte, len(usedPart(b, t.sector()))), int64(t.sector())))
		return fmt.Sprint("lost the sector at byte ", t.sector())
	case "repeat-tail":
		p.must(d.WriteAt(t.ino, b[t.at:], int64(len(b))))
		return fmt.Sprint("repeats itself from byte ", t.at)
	}
	// Write and sync instead of calling Machine.Rot, after which the checkers could no longer tell
	// what is durable.
	p.must(d.WriteAt(t.ino, []byte{b[t.at] ^ 1<<p.w.Choose(8)}, int64(t.at)))
	p.must(d.Sync(t.ino))
	return fmt.Sprint("has a flipped bit in byte ", t.at)
}

// isInPlace reports whether the damaged file still has its name.
func (t damage) isInPlace() bool {
	return slices.Contains(filesUnder(t.node.m.Disk(), t.path), t.diskFile)
}
