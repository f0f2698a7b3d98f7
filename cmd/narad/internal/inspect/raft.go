package inspect

import (
	"errors"
	"fmt"
	"slices"

	"narad/env/vfs"
	"narad/internal/metastore"
)

// Names in a data directory whose metastore is on Raft. This package does not read the files of
// Raft itself: [Options.Metastore] returns their contents.
const (
	raftName     = "raft"
	raftNext     = "raft.next"
	raftBefore   = "raft.before"
	raftDraft    = "raft.new"
	importedName = "metastore.imported"
	passwordName = "admin-password"
)

// onRaft reports whether the metastore of a data directory is on Raft.
func onRaft(root vfs.Dir) bool {
	info, err := root.Stat(raftName)
	return err == nil && info.Dir
}

// meetReplica reads the topics of a metastore on Raft. It reports no damage: raftDirectory does.
func (x *inspector) meetReplica() {
	if x.o.Metastore == nil {
		x.replica.err = errors.ErrUnsupported
		return
	}
	r := &x.replica
	r.topics, r.sequence, r.rebuilt, r.err = x.o.Metastore(x.root)
	if x.replica.err != nil {
		return
	}
	x.known, x.topics = true, make(map[string]metastore.Topic, len(x.replica.topics))
	for _, t := range x.replica.topics {
		x.topics[t.Name] = t
	}
}

// raftDirectory describes the metastore on Raft.
func (x *inspector) raftDirectory(d vfs.Dir, n *Node) {
	n.Kind, n.Size = KindMetastoreDir, x.sizeBelow(d, n.Name)
	n.Summary = "metastore on Raft"
	var corrupt *metastore.CorruptError
	switch err := x.replica.err; {
	case err == nil:
		n.Summary += fmt.Sprintf(", %s after change %d", plural(int64(len(x.replica.topics)), "topic", "topics"), x.replica.sequence)
		n.Metastore = &Metastore{Sequence: x.replica.sequence, Topics: topicsOf(x.replica.topics)}
		for _, damage := range x.replica.rebuilt {
			x.damage(n, -1, 0, "metastore-rebuilt", damage.Error(), "None: the broker rebuilds the file from the others at its next start.", "")
		}
		x.olderMetastore(n, x.replica.sequence)
	case errors.Is(err, errors.ErrUnsupported):
		n.Summary += "; not read"
	case errors.Is(err, vfs.ErrLocked):
		n.Summary += "; not read: a broker has it open"
	case errors.As(err, &corrupt):
		n.Summary += ", damaged"
		x.damage(n, -1, 0, "metastore", fmt.Sprintf("%s: %s", corrupt.File, corrupt.Why), effectMeta,
			"Copy the data directory, then restore the directory raft, all of it, from a snapshot of the volume. The directories below topics show which topics existed.")
	default:
		x.unread(n, err)
	}
}

// olderMetastore reports a metastore with fewer changes than at the last graceful stop.
func (x *inspector) olderMetastore(n *Node, sequence uint64) {
	if sequence >= x.mark.Metastore {
		return
	}
	x.damage(n, -1, 0, "metastore-older", fmt.Sprintf("the metastore had made %d changes at the graceful stop and has made %d now", x.mark.Metastore, sequence),
		"The broker refuses to start, until the metastore is restored or the file clean is removed.",
		"Copy the whole data directory. Then restore the newer metastore, or remove the file clean to go on without the topics that it does not contain. Their directories are kept.")
}

// beside describes the other files of a node on Raft in its data directory. It returns false for an
// unknown name.
func (x *inspector) beside(d vfs.Dir, n *Node) bool {
	switch {
	case n.dir && n.Name == importedName:
		n.Kind, n.Size = KindLeftover, x.sizeBelow(d, n.Name)
		n.Summary = "metastore that the one on Raft has replaced; not read"
		x.note(n, -1, "imported", "the metastore of an older version; the metastore on Raft began with its contents", "None: it is never read again. It takes "+bytesText(n.Size)+".")
	case n.dir && n.Name == raftDraft:
		n.Kind, n.Size = KindLeftover, x.sizeBelow(d, n.Name)
		n.Summary = "metastore on Raft that was being made"
		x.note(n, -1, "raft-created", "the first start stopped half-way", "None: the next start makes it anew.")
	case n.dir && n.Name == raftNext:
		n.Kind, n.Size = KindLeftover, x.sizeBelow(d, n.Name)
		n.Summary = "metastore that the next start puts in place"
	case n.dir && n.Name == raftBefore:
		n.Kind, n.Size = KindLeftover, x.sizeBelow(d, n.Name)
		n.Summary = "metastore from before the node became a new server of a cluster"
	case !n.dir && n.Name == passwordName:
		n.Kind = KindPassword
		n.Summary = "password of the first user, drawn at the first start"
		x.note(n, -1, "password", "a password that the owner of the directory can read", "None for the data. Read it, change it, remove the file.")
	default:
		return false
	}
	return true
}

// required returns the directories that a data directory must have.
func required(entries []vfs.Info) []string {
	if slices.ContainsFunc(entries, func(e vfs.Info) bool { return e.Dir && e.Name == raftName }) {
		return []string{topicsName, ingressName}
	}
	return []string{topicsName, ingressName, metastoreName}
}
