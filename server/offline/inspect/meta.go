package inspect

import (
	"errors"
	"fmt"
	"slices"

	"narad/env/vfs"
	"narad/internal/metastore"
)

// loadTopics loads the metastore's topics. Reporting damage is left to metastoreDirectory.
func (x *inspector) loadTopics() {
	root := x.dataDir()
	if root == nil {
		return
	}
	defer root.Close()
	if onRaft(root) {
		x.loadReplica()
		return
	}
	d, err := root.OpenDir(metastoreName)
	if err != nil {
		return
	}
	defer d.Close()

	snapshot, journal, err := metastore.ReadFiles(d, maxMetaBytes)
	if err != nil {
		return
	}
	if topics, _, err := metastore.Replay(snapshot, journal); err == nil {
		x.setTopics(topics)
	}
}

func (x *inspector) setTopics(topics []metastore.Topic) {
	x.topicsKnown = true
	x.topics = make(map[string]metastore.Topic, len(topics))
	for _, t := range topics {
		x.topics[t.Name] = t
	}
}

// topicNames returns the names of the metastore's topics in order.
func (x *inspector) topicNames() []string {
	names := make([]string, 0, len(x.topics))
	for name := range x.topics { // order-free: sorted below
		names = append(names, name)
	}
	slices.Sort(names)
	return names
}

// metastoreDirectory inspects the snapshot and the journal, separately and together.
func (x *inspector) metastoreDirectory(d vfs.Dir, n *Node, entries []vfs.Info) {
	n.Kind = KindMetastoreDir
	var snapshot, journal []byte
	var files []*Node
	problems := x.report.Totals.Damage + x.report.Totals.Unread
	for _, e := range entries {
		c := x.child(n, e)
		switch {
		case e.Dir:
			x.orphan(d, c)
		case c.Kind == KindSnapshot:
			files = append(files, c)
			snapshot = x.readAll(d, c)
			x.snapshotFile(c, snapshot)
		case c.Kind == KindJournal:
			files = append(files, c)
			journal = x.readAll(d, c)
			x.journalFile(c, journal)
		default:
			x.orphan(d, c)
		}
	}

	n.Summary = "metastore"
	if x.report.Totals.Damage+x.report.Totals.Unread > problems {
		n.Summary = "metastore, damaged"
		return // replaying damaged files would be meaningless
	}

	topics, r, err := metastore.Replay(snapshot, journal)
	if err != nil {
		x.replayDamage(n, files, err)
		return
	}
	if r.Created {
		n.Summary = "metastore, still being created; no topics"
		if snapshot == nil && journal != nil {
			x.note(n, -1, "metastore-created",
				"empty journal and no snapshot: the first start was interrupted",
				"None: the next start completes it.")
		}
		return
	}
	n.Metastore = &Metastore{Sequence: r.Sequence, Changes: r.Replayed, Topics: topicsOf(topics)}
	n.Summary = fmt.Sprintf("metastore, %s after change %d",
		plural(int64(len(topics)), "topic", "topics"), r.Sequence)
}

// replayDamage reports files that are valid separately, but not together. The finding belongs to
// the file that the error names, or else to the directory.
func (x *inspector) replayDamage(dir *Node, files []*Node, err error) {
	c, ok := errors.AsType[*metastore.CorruptError](err)
	if !ok {
		x.damage(dir, -1, 0, "metastore", err.Error(), effectMeta, adviceMeta)
		return
	}
	about := dir
	for _, f := range files {
		if f.Name == c.File {
			about = f
		}
	}
	x.damage(about, c.Offset, 0, "metastore", c.Why, effectMeta, adviceMeta)
}

const effectMeta = "The server refuses to start rather than lose topics."

func topicsOf(topics []metastore.Topic) []Topic {
	list := make([]Topic, 0, len(topics))
	for _, t := range topics {
		list = append(list, Topic{t.Name, t.ID, t.Partitions})
	}
	return list
}

// snapshotFile inspects a metastore snapshot. b is nil if the file could not be read.
func (x *inspector) snapshotFile(n *Node, b []byte) {
	if b == nil {
		return
	}
	s, err := metastore.DecodeSnapshot(b)
	if err != nil {
		x.metaDamage(n, err)
		return
	}
	n.Metastore = &Metastore{
		Store: fmt.Sprintf("%x", s.Store), Sequence: s.Sequence, Topics: topicsOf(s.Topics),
	}
	n.Summary = fmt.Sprintf("%s after change %d",
		plural(int64(len(s.Topics)), "topic", "topics"), s.Sequence)
}

// journalFile inspects a metastore journal. b is nil if the file could not be read.
func (x *inspector) journalFile(n *Node, b []byte) {
	if b == nil {
		return
	}
	j, err := metastore.DecodeJournal(b, func(c metastore.JournalChange) {
		if x.takeRecordSlot(len(n.Changes)) {
			n.Changes = append(n.Changes, Change{
				Sequence: c.Sequence, At: c.At, Op: c.Op, Topic: c.Topic.Name, ID: c.Topic.ID,
			})
		} else if x.o.Records {
			n.Withheld++
		}
	})
	n.Metastore = &Metastore{Store: fmt.Sprintf("%x", j.Store), Sequence: j.Last, Changes: j.Changes}
	if err != nil {
		x.metaDamage(n, err)
		return
	}

	n.Summary = fmt.Sprintf("no changes after %d", j.Sequence)
	if j.Changes > 0 {
		n.Summary = fmt.Sprintf("changes %d to %d", j.Sequence+1, j.Last)
	}
	if cut := int64(len(b)) - j.End; cut > 0 && x.clean {
		x.damage(n, j.End, cut, "journal-tail-after-clean-stop",
			"the last change is incomplete despite a clean shutdown",
			"The server truncates it, losing the last topic creation, update or deletion.",
			adviceMeta)
	} else if cut > 0 {
		x.note(n, j.End, "journal-torn-tail",
			"torn write: the last change is incomplete",
			"The server truncates "+bytesText(cut)+" on its next start. If it crashed during "+
				"this write, the change was never acknowledged.")
	}
}

// metaDamage reports a snapshot or journal that cannot be decoded.
func (x *inspector) metaDamage(n *Node, err error) {
	n.Summary = "damaged"
	at, why := int64(0), err.Error()
	if c, ok := errors.AsType[*metastore.CorruptError](err); ok {
		at, why = c.Offset, c.Why
	}
	x.damage(n, at, 0, "metastore", why, effectMeta, adviceMeta)
}
