package inspect

import (
	"fmt"
	"path/filepath"
	"strings"

	"narad/engine/topicdir"
	"narad/env/vfs"
	"narad/internal/record"
)

// Names that only a node with replicated topics has. See packages cluster/group and engine.
const (
	groupsName     = "groups"
	lostGroupsName = "groups.lost"
	fillMarkName   = "filling" // in a partition's directory, or a suffix of its name
)

// Damage to one of three copies has the same consequence, whatever it is.
const (
	effectGroups = "If the node needs this part of the log, it moves the log to groups.lost and " +
		"refills all its copies from other nodes. No message is lost while those are intact."
	effectReplica = "This is one of three copies. The node refills it from another if it needs " +
		"this part. No message is lost while the others are intact."
)

// inDataDir returns the elements of a file's path in the data directory, or nil if there is none.
// file is relative to the inspected path.
func (x *inspector) inDataDir(file string) []string {
	rel, err := filepath.Rel(x.root, filepath.Join(x.path, file))
	if x.root == "" || err != nil {
		return nil
	}
	return strings.Split(filepath.ToSlash(rel), "/")
}

// inGroups reports whether a file belongs to the log of the replication groups.
func (x *inspector) inGroups(file string) bool {
	at := x.inDataDir(file)
	return len(at) > 0 && (at[0] == groupsName || at[0] == lostGroupsName)
}

// inReplica reports whether a file belongs to a replicated partition. That is unknown, and so
// false, without the metastore.
func (x *inspector) inReplica(file string) bool {
	at := x.inDataDir(file)
	return len(at) >= 3 && at[0] == topicdir.Name && x.replicated(at[1])
}

func (x *inspector) replicated(topic string) bool {
	t := x.topics[topic]
	return t.Replicated()
}

// allowForCopies corrects the effect of damage that other nodes can repair.
func (x *inspector) allowForCopies(f *Finding) {
	needsRefill := f.Severity == SeverityDamage || f.Code == "ledger-missing" || f.AdvisesRepair()
	switch {
	case !needsRefill:
	case x.inGroups(f.File):
		f.Effect, f.Advice, f.Repair = effectGroups, adviceReplica.text, NoRepair
	case x.inReplica(f.File) && !strings.HasPrefix(f.Code, "incarnation"):
		f.Effect, f.Advice, f.Repair = effectReplica, adviceReplica.text, NoRepair
	}
}

// groupsDirectory inspects the Raft log of the replication groups. It has the WAL's frames, whose
// payloads are not decoded.
func (x *inspector) groupsDirectory(d vfs.Dir, n *Node, entries []vfs.Info) {
	// Read this first, so that a running node's log is not behind it.
	b, _ := vfs.ReadFile(d, record.WALEndName, maxProgressBytes) // progressFile reports an error
	synced, _ := record.ParseWALEnd(b)
	unread := x.report.Totals.Unread
	x.walDirectory(d, n, entries, walFacts{})

	in := n.Ingress
	n.Kind, n.Ingress = KindGroupsDir, nil
	n.Summary = "Raft log of the replicated topics: " + plural(int64(in.Next-in.First), "record", "records")
	for _, c := range n.Children {
		if c.Checkpoint != nil {
			c.Summary = fmt.Sprintf("replay starts at record %d", *c.Checkpoint)
		} else if c.Kind == KindCheckpoint {
			c.Summary = "replay starts at the oldest record"
		} else if c.Kind == KindProgress {
			x.progressFile(d, c)
		}
	}
	if in.Next < synced && x.report.Totals.Unread == unread {
		x.damage(n, -1, 0, "wal-shorter-than-it-was",
			fmt.Sprintf("records %d to %d were synced, but are missing", in.Next, synced-1),
			effectGroups, adviceReplica)
	}
}

// maxProgressBytes is an upper bound on the size of the file that progressFile reads.
const maxProgressBytes = 1 << 20

// progressFile describes how far the Raft log had got. A power loss may leave the file invalid.
func (x *inspector) progressFile(d vfs.Dir, n *Node) {
	b, err := vfs.ReadFile(d, n.Name, maxProgressBytes)
	if err != nil {
		x.unread(n, err)
		return
	}
	n.Summary = "no synced end is recorded"
	if next, _ := record.ParseWALEnd(b); next > 0 {
		n.Summary = fmt.Sprintf("the records below %d were synced", next)
	}
}

// lostGroupsDirectory reports a Raft log that the node found corrupt.
func (x *inspector) lostGroupsDirectory(d vfs.Dir, n *Node) {
	n.Kind, n.Size = KindLeftover, x.sizeBelow(d, n.Name)
	n.Summary = "quarantined Raft log of the replicated topics; not read"
	x.note(n, -1, "groups-lost",
		"the node found this log corrupt, and refills its copies from other nodes",
		`None. "narad salvage" gets back any messages that only it has. Remove it afterwards.`)
}

// checkGroups reports a node that has replicated topics, but not their log.
func (x *inspector) checkGroups(n *Node, entries []vfs.Info) {
	for _, name := range x.topicNames() {
		if x.replicated(name) && !has(entries, groupsName) {
			x.warn(n, -1, "groups-missing",
				"the directory groups is missing, although topic "+name+" is replicated",
				"The node discards its copies of all replicated topics, and refills them from other nodes.")
			return
		}
	}
}

// fillEntry describes what a refill leaves in a topic's or a partition's directory until it ends.
func (x *inspector) fillEntry(d vfs.Dir, n *Node) {
	n.Kind = KindLeftover
	if n.dir {
		n.Size = x.sizeBelow(d, n.Name)
	}
	n.Summary = "marks an unfinished refill"
	x.note(n, -1, "filling",
		"this copy of a replicated partition is being refilled, and may be incomplete",
		"None: it is not served until the refill has finished.")
}
