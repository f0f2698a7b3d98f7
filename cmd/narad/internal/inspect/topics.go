package inspect

import (
	"errors"
	"fmt"
	"io"
	"strings"

	"narad/env/vfs"
	"narad/internal/base"
	"narad/internal/metastore"
	"narad/internal/statefile"
	"narad/internal/topicdir"
)

// dataDirectory inspects a whole data directory. It begins with the metastore, because the other
// files depend on the topics.
func (x *inspector) dataDirectory(d vfs.Dir, n *Node, entries []vfs.Info) {
	n.Kind = KindDataDir
	x.meetTopics()
	for _, e := range entries {
		c := x.child(n, e)
		switch {
		case e.Dir && e.Name == topicsName:
			x.sub(d, c, x.topicsDirectory)
		case e.Dir && e.Name == ingressName:
			x.sub(d, c, x.ingressParent)
		case e.Dir && e.Name == metastoreName:
			x.sub(d, c, x.metastoreDirectory)
		case e.Dir && e.Name == raftName:
			x.raftDirectory(d, c)
		case e.Dir && e.Name == topicdir.ListDir:
			x.sub(d, c, x.listDirectory)
		case x.beside(d, c):
		case !e.Dir && c.Kind == KindClean:
			x.cleanMarkFile(d, c)
		case !e.Dir && c.Kind == KindClock:
			x.clockFile(d, c)
		case !e.Dir && c.Kind == KindLock:
			x.markFile(c)
		case e.Dir && e.Name == ".moves":
			c.Kind = KindOther
			c.Size = x.sizeBelow(d, e.Name)
			c.Summary = "of another release of Narad; not read"
			x.note(c, -1, "other-release", "a directory that other releases of Narad keep here", "None for this release.")
		default:
			x.stray(d, c)
		}
	}
	for _, name := range required(entries) {
		if !has(entries, name) {
			x.damage(n, -1, 0, "missing-directory", fmt.Sprintf("the directory %s is missing", name), "The broker makes an empty one: whatever was in it is gone, and with topics left in the metastore it refuses to start.", adviceKeep)
		}
	}
	n.Summary = "data directory"
	if x.known {
		n.Summary += ", " + plural(int64(len(x.topics)), "topic", "topics")
	}
	switch {
	case x.clean:
		n.Summary += ", stopped gracefully"
	case x.report.Locked:
		n.Summary += ", not stopped gracefully"
	default:
		n.Summary += ", not stopped gracefully or still running"
	}
}

func has(entries []vfs.Info, name string) bool {
	for _, e := range entries {
		if e.Name == name {
			return true
		}
	}
	return false
}

// versionFile inspects the file by which a single node detects an older metastore.
func (x *inspector) versionFile(d vfs.Dir, n *Node) {
	n.Kind = KindVersion
	var version uint64
	switch err := statefile.VersionFile.Read(d, statefile.VersionName, &version); {
	case errors.Is(err, statefile.ErrDamaged):
		n.Summary = "damaged"
		x.damage(n, 0, n.Size, "metastore-version", err.Error(),
			"Undispatched messages of deleted topics are quarantined instead of discarded.",
			"None is needed: the broker writes the file anew.")
	case err != nil:
		x.unread(n, err)
	default:
		n.Summary = fmt.Sprintf("needs metastore version %d or later", version)
	}
}

// ingressParent inspects the directory above the ingress log.
func (x *inspector) ingressParent(d vfs.Dir, n *Node, entries []vfs.Info) {
	n.Kind = KindIngressDir
	for _, e := range entries {
		c := x.child(n, e)
		if e.Dir && e.Name == produceName {
			x.sub(d, c, x.ingressDirectory)
			n.Summary = c.Summary
			continue
		}
		if !e.Dir && e.Name == statefile.VersionName {
			x.versionFile(d, c)
			continue
		}
		if e.Dir && e.Name == detoursName {
			x.sub(d, c, x.detourDirectory)
			continue
		}
		if e.Dir && e.Name == parkedName {
			x.sub(d, c, x.parkedDirectory)
			continue
		}
		x.stray(d, c)
	}
	x.parkedMissing(d, n)
	if !has(entries, produceName) {
		x.damage(n, -1, 0, "missing-directory", "the directory produce is missing", "The broker makes an empty one: what was accepted and not yet dispatched is gone.", adviceKeep)
	}
}

// topicsDirectory inspects all topics, and the other entries beside them.
func (x *inspector) topicsDirectory(d vfs.Dir, n *Node, entries []vfs.Info) {
	n.Kind = KindTopicsDir
	served := 0
	for _, e := range entries {
		c := x.child(n, e)
		name, _, stale := strings.Cut(e.Name, staleMark)
		t, exists := x.topics[e.Name]
		lost, _, kept := strings.Cut(e.Name, keptMark)
		switch {
		case !e.Dir:
			x.stray(d, c)
		case exists:
			served++
			x.sub(d, c, func(d vfs.Dir, c *Node, entries []vfs.Info) { x.topicDirectory(d, c, entries, &t) })
		case kept:
			c.Kind, c.Size = KindKeptDir, x.sizeBelow(d, e.Name)
			c.Summary = fmt.Sprintf("kept: a directory of %s that the metastore does not know; not read", lost)
			x.warn(c, -1, "kept", "the metastore knew no topic of this directory, which may hold messages",
				"It is not served. It takes "+bytesText(c.Size)+". Restore the newer metastore, and the next start takes the directory back; or remove it, if nobody needs it.")
		case stale:
			c.Kind, c.Size = KindStaleDir, x.sizeBelow(d, e.Name)
			c.Summary = fmt.Sprintf("set aside: an incarnation of %s that is gone; not read", name)
			x.note(c, -1, "stale", "a directory of an incarnation that is gone, set aside", "None: it is never served. It takes "+bytesText(c.Size)+".")
		case metastore.ValidateName(e.Name) != nil:
			x.stray(d, c)
		default:
			if x.foreign(d, c) {
				x.stray(d, c)
				break
			}
			served++
			x.sub(d, c, func(d vfs.Dir, c *Node, entries []vfs.Info) { x.topicDirectory(d, c, entries, nil) })
			if x.known {
				x.warn(c, -1, "topic-unknown", "the metastore holds no topic of this name",
					"The directory is not served. A creation or deletion that stopped half-way leaves it; the next creation of the name sets it aside. If there are messages in it that matter, the metastore has lost the topic.")
			}
		}
	}
	n.Summary = plural(int64(served), "topic", "topics")
	for _, name := range x.topicNames() {
		if !has(entries, name) && len(x.expected(x.topics[name])) > 0 {
			x.damage(n, -1, 0, "topic-missing", fmt.Sprintf("topic %s is in the metastore and has no directory", name),
				"The broker refuses the topic and serves the others: all messages of the topic are gone.", "Restore topics/"+name+" from a snapshot of the volume, or delete the topic.")
		}
	}
}

// foreign reports whether a directory in topics/ holds something, and nothing of a topic.
func (x *inspector) foreign(d vfs.Dir, n *Node) bool {
	sub, err := d.OpenDir(n.Name)
	if err != nil {
		return false // a look inside finds the reason
	}
	defer sub.Close()
	entries, err := sub.List()
	return err == nil && len(entries) > 0 && !metastore.IsTopicDir(entries)
}

// topicDirectory inspects one topic. t is the topic in the metastore, nil when unknown.
func (x *inspector) topicDirectory(d vfs.Dir, n *Node, entries []vfs.Info, t *metastore.Topic) {
	n.Kind = KindTopicDir
	if t == nil {
		if known, ok := x.topics[n.Name]; ok {
			t = &known
		}
	}
	for _, e := range entries {
		if e.Name == incarnationName && !e.Dir {
			want := ""
			if t != nil {
				want = string(t.ID)
			}
			x.incarnationFile(d, x.child(n, e), base.Incarnation(want))
			n.ID = n.Children[0].ID
		}
	}
	if n.ID == "" && !has(entries, incarnationName) {
		x.damage(n, -1, 0, "incarnation-missing", "the file incarnation is missing", "The broker refuses the topic and serves the others: it cannot tell which topic the messages belong to.", adviceIncarnation(t))
	}
	found := int32(0)
	for _, e := range entries {
		index, ok := parsePartitionName(e.Name)
		moved, isCopy := topicdir.ParseCopy(e.Name)
		switch {
		case isCopy && e.Dir:
			x.copyDirectory(d, x.child(n, e), moved)
		case e.Name == incarnationName && !e.Dir:
		case strings.HasPrefix(e.Name, removalMark) && !e.Dir:
			c := x.child(n, e)
			c.Kind, c.Summary = KindLeftover, "a deletion of the topic had begun"
		case ok && e.Dir:
			c := x.child(n, e)
			o := owner{known: n.ID != "", incarnation: n.ID, partition: index}
			x.sub(d, c, func(d vfs.Dir, c *Node, entries []vfs.Info) { x.partitionDirectory(d, c, entries, o) })
			if t != nil && index >= t.Partitions {
				x.warn(c, -1, "partition-extra", fmt.Sprintf("the topic has %d partitions", t.Partitions), "It is not served.")
				break
			}
			found++
		case e.Dir && strings.Contains(e.Name, ".quarantine"):
			c := x.child(n, e)
			c.Kind, c.Size = KindOther, x.sizeBelow(d, e.Name)
			c.Summary = "a copy that was set aside; not read"
			x.note(c, -1, "other-release", "a copy of a partition that another release set aside", "None: it is never served.")
		default:
			x.stray(d, x.child(n, e))
		}
	}
	n.Summary = fmt.Sprintf("topic, %s", plural(int64(found), "partition", "partitions"))
	if n.ID != "" {
		n.Summary += ", incarnation " + string(n.ID)
	}
	if t == nil {
		return
	}
	for _, i := range x.expected(*t) {
		if name := fmt.Sprintf("p%05d", i); !has(entries, name) {
			x.damage(n, -1, 0, "partition-missing", fmt.Sprintf("partition %d has no directory", i),
				"All its messages are gone, and those that producers send to it cannot be dispatched.", "Restore "+name+" from a snapshot of the volume.")
		}
	}
}

func adviceIncarnation(t *metastore.Topic) string {
	if t == nil {
		return ""
	}
	return fmt.Sprintf("If the directory is surely that of this topic, write %s into the file, without a newline; otherwise restore it.", t.ID)
}

// incarnationBytes is the length of an incarnation.
const incarnationBytes = 16

// incarnationFile inspects the file with a topic's incarnation. want is the incarnation in the
// metastore, "" when unknown.
func (x *inspector) incarnationFile(d vfs.Dir, n *Node, want base.Incarnation) {
	x.open(d, n, func(s *source) {
		b := make([]byte, min(s.size, incarnationBytes+1))
		got, err := s.file.ReadAt(b, 0)
		if err != nil && err != io.EOF {
			x.unread(n, &readError{int64(got), err})
			return
		}
		id := string(b[:got])
		if !validID(id) {
			n.Summary = "no incarnation"
			at := int64(0)
			if len(id) > incarnationBytes && validID(id[:incarnationBytes]) {
				at = incarnationBytes
			}
			x.damage(n, at, 0, "incarnation", fmt.Sprintf("%q (%s) is no incarnation: that is 16 digits out of 0-9 a-f and nothing else", preview(b[:got]), bytesText(s.size)),
				"The broker refuses the topic and serves the others.", adviceIncarnation(x.topicOf(want)))
			return
		}
		n.ID, n.Summary = base.Incarnation(id), id
		if want != "" && id != string(want) {
			x.damage(n, 0, incarnationBytes, "incarnation-mismatch", fmt.Sprintf("the directory belongs to incarnation %s, the topic in the metastore is %s", id, want),
				"The broker refuses the topic rather than serve the messages of another one, and serves the others.",
				"Find out which of the two is older: the metastore, or the directory, was restored or copied from elsewhere. Restore both from the same snapshot, or delete the topic.")
		}
	})
}

func (x *inspector) topicOf(id base.Incarnation) *metastore.Topic {
	if id == "" {
		return nil
	}
	return &metastore.Topic{ID: id}
}
