package inspect

import (
	"fmt"
	"io"
	"strings"

	"narad/engine/topicdir"
	"narad/env/vfs"
	"narad/internal/base"
	"narad/internal/metastore"
)

// topicsDirectory inspects every entry in topics/.
func (x *inspector) topicsDirectory(d vfs.Dir, n *Node, entries []vfs.Info) {
	n.Kind = KindTopicsDir
	served := 0
	for _, e := range entries {
		c := x.child(n, e)
		_, exists := x.topics[e.Name]
		named := topicdir.ParseDir(e.Name,
			exists || !x.topicsKnown && topicdir.HasTopicsName(d, e.Name, e.Name))
		switch {
		case !e.Dir:
			x.orphan(d, c)
		case exists:
			served++
			x.descend(d, c, x.topicDirectory)
		case named.Mark == topicdir.QuarantineMark:
			c.Kind = KindKeptDir
			c.Size = x.sizeBelow(d, e.Name)
			c.Summary = fmt.Sprintf(
				"quarantined: a directory of %s that is not in the metastore; not read",
				named.Topic)
			x.warn(c, -1, "kept",
				"this directory matched no topic in the metastore, and may hold messages",
				"It is not served, and uses "+bytesText(c.Size)+". Restore the newer metastore "+
					`to have the next start reinstate it, or run "narad salvage" on it.`)
		case named.Mark == topicdir.StaleMark:
			c.Kind = KindStaleDir
			c.Size = x.sizeBelow(d, e.Name)
			c.Summary = fmt.Sprintf("stale: a deleted incarnation of %s; not read", named.Topic)
			x.note(c, -1, "stale",
				"the directory of a deleted incarnation",
				"None: it is never served. It uses "+bytesText(c.Size)+".")
		case metastore.ValidateName(e.Name) != nil || x.foreign(d, c):
			x.orphan(d, c)
		default:
			served++
			x.descend(d, c, x.topicDirectory)
			if x.topicsKnown {
				x.warn(c, -1, "topic-unknown",
					"the metastore has no topic with this name",
					"The directory is not served. An interrupted create or delete can leave one, "+
						"and recreating the topic moves it out of the way. "+
						"If it holds messages that matter, the metastore has lost the topic.")
			}
		}
	}

	n.Summary = plural(int64(served), "topic", "topics")
	for _, name := range x.topicNames() {
		if !has(entries, name) && len(x.expected(x.topics[name])) > 0 {
			effect := "The server refuses the topic, whose messages are all gone; " +
				"other topics are unaffected."
			advice := restoreOr(CreateTopics)
			if x.replicated(name) {
				effect, advice = effectReplica, adviceReplica
			}
			n.Missing = append(n.Missing, name)
			x.damage(n, -1, 0, "topic-missing",
				fmt.Sprintf("topic %s is in the metastore but has no directory", name), effect, advice)
		}
	}
}

// foreign reports whether a directory in topics/ is non-empty but contains no topic files.
func (x *inspector) foreign(d vfs.Dir, n *Node) bool {
	sub, err := d.OpenDir(n.Name)
	if err != nil {
		return false // inspecting it reports the error
	}
	defer sub.Close()
	entries, err := sub.List()
	return err == nil && len(entries) > 0 && !topicdir.IsTopicDir(entries)
}

// topicDirectory inspects one topic.
func (x *inspector) topicDirectory(d vfs.Dir, n *Node, entries []vfs.Info) {
	n.Kind = KindTopicDir
	var t *metastore.Topic // nil if the metastore is unknown or lacks the topic
	var want base.Incarnation
	if known, ok := x.topics[n.Name]; ok {
		t = &known
		want = known.ID
	}

	// The incarnation comes first, because each partition's state is checked against it.
	for _, e := range entries {
		if e.Name == topicdir.IncarnationFile && !e.Dir {
			c := x.child(n, e)
			x.incarnationFile(d, c, want)
			n.ID = c.ID
		}
	}
	vacated := x.topicsKnown && t == nil && len(entries) == 0 // a deleted topic's mount point
	if n.ID == "" && !has(entries, topicdir.IncarnationFile) && !vacated {
		x.damage(n, -1, 0, "incarnation-missing",
			"the file incarnation is missing",
			"The server refuses the topic, because it cannot tell which incarnation the messages "+
				"belong to; other topics are unaffected.",
			adviceIncarnation(want))
	}

	found := int32(0)
	for _, e := range entries {
		index, isPartition := topicdir.ParsePartition(e.Name)
		moved, isCopy := topicdir.ParseCopy(e.Name)
		switch {
		case isCopy && e.Dir:
			x.copyDirectory(d, x.child(n, e), moved)
		case e.Name == topicdir.IncarnationFile && !e.Dir: // inspected above
		case isPartition && e.Dir:
			c := x.child(n, e)
			o := owner{known: n.ID != "", incarnation: n.ID, partition: index}
			x.descend(d, c, func(d vfs.Dir, c *Node, entries []vfs.Info) {
				x.partitionDirectory(d, c, entries, o)
			})
			if t != nil && index >= t.Partitions {
				x.warn(c, -1, "partition-extra",
					fmt.Sprintf("the topic has %d partitions", t.Partitions),
					"It is not served.")
				break
			}
			found++
		case !e.Dir && strings.HasSuffix(e.Name, topicdir.UsedSuffix):
			c := x.child(n, e)
			c.Kind, c.Summary = KindOther, "marks a replicated partition that has had records"
		case e.Dir && strings.HasSuffix(e.Name, "."+fillMarkName):
			x.fillEntry(d, x.child(n, e))
		case e.Dir && strings.Contains(e.Name, ".quarantine"):
			c := x.child(n, e)
			c.Kind = KindOther
			c.Size = x.sizeBelow(d, e.Name)
			c.Summary = "quarantined copy; not read"
			x.note(c, -1, "other-release",
				"a partition copy quarantined by another release",
				"None: it is never served.")
		default:
			x.orphan(d, x.child(n, e))
		}
	}

	n.Summary = fmt.Sprintf("topic, %s", plural(int64(found), "partition", "partitions"))
	if n.ID != "" {
		n.Summary += ", incarnation " + string(n.ID)
	}
	if t == nil {
		return
	}
	if t.Replicated() {
		n.Summary = "replicated " + n.Summary
	}
	for _, i := range x.expected(*t) {
		if name := topicdir.PartitionName(i); !has(entries, name) {
			effect := "All its messages are gone, and new messages for it cannot be dispatched."
			advice := restoreOr(CreatePartitions)
			if t.Replicated() {
				effect, advice = effectReplica, adviceReplica
			}
			n.Missing = append(n.Missing, name)
			x.damage(n, -1, 0, "partition-missing",
				fmt.Sprintf("partition %d has no directory", i), effect, advice)
		}
	}
}

// adviceIncarnation says how to repair an incarnation file, if the right incarnation is known.
func adviceIncarnation(want base.Incarnation) remedy {
	if want == "" {
		return noAdvice
	}
	text := "Stop the node and run " + repairCommand + ", which rewrites the file."
	return remedy{text, RewriteIncarnation}
}

// incarnationBytes is the length of an incarnation.
const incarnationBytes = 16

// incarnationFile inspects a topic's incarnation file. want is the incarnation in the metastore, or
// "" if unknown.
func (x *inspector) incarnationFile(d vfs.Dir, n *Node, want base.Incarnation) {
	x.open(d, n, func(s *source) {
		b := make([]byte, min(s.size, incarnationBytes+1)) // one more reveals trailing bytes
		got, err := s.file.ReadAt(b, 0)
		if err != nil && err != io.EOF {
			x.unread(n, &readError{int64(got), err})
			return
		}
		id := string(b[:got])
		if !topicdir.IsIncarnation(id) {
			n.Summary = "invalid incarnation"
			at := int64(0)
			if len(id) > incarnationBytes && topicdir.IsIncarnation(id[:incarnationBytes]) {
				at = incarnationBytes
			}
			x.damage(n, at, 0, "incarnation",
				fmt.Sprintf(
					"%q (%s) is not an incarnation: expected exactly 16 lower-case hex digits",
					preview(b[:got]), bytesText(s.size)),
				"The server refuses the topic; other topics are unaffected.",
				adviceIncarnation(want))
			return
		}
		n.ID = base.Incarnation(id)
		n.Summary = id
		if want != "" && id != string(want) {
			x.damage(n, 0, incarnationBytes, "incarnation-mismatch",
				fmt.Sprintf("the directory belongs to incarnation %s, but the metastore has %s",
					id, want),
				"The server refuses the topic rather than serve another incarnation's messages; "+
					"other topics are unaffected.",
				remedy{
					"Either the metastore or the directory was restored or copied from elsewhere. " +
						"Restore both from the same snapshot, or delete the topic. " +
						"If only this file is wrong, run " + repairCommand + ".",
					RewriteIncarnation,
				})
		}
	})
}
