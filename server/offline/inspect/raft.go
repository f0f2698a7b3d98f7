package inspect

import (
	"errors"
	"fmt"
	"slices"

	"narad/engine/topicdir"
	"narad/env/vfs"
	"narad/internal/metastore"
	"narad/internal/statefile"
)

// Names in a data directory with a Raft metastore. This package does not parse Raft's files;
// [Options.Metastore] does.
const (
	raftName      = "raft"
	raftNext      = "raft.next"
	raftBefore    = "raft.before"
	raftDraft     = "raft.new"
	importedName  = "metastore.imported"
	passwordName  = "admin-password"
	keySecretName = "access-key-secret"
)

// onRaft reports whether the data directory has a Raft metastore.
func onRaft(root vfs.Dir) bool {
	info, err := root.Stat(raftName)
	return err == nil && info.Dir
}

// loadReplica loads the Raft metastore's topics. Reporting damage is left to raftDirectory.
func (x *inspector) loadReplica() {
	if x.o.Metastore == nil {
		x.replica.err = errors.ErrUnsupported
		return
	}
	r := &x.replica
	r.topics, r.sequence, r.rebuilt, r.err = x.o.Metastore(x.root)
	if r.err == nil {
		x.setTopics(r.topics)
	}
}

// raftDirectory describes the Raft metastore.
func (x *inspector) raftDirectory(d vfs.Dir, n *Node) {
	n.Kind = KindMetastoreDir
	n.Size = x.sizeBelow(d, n.Name)
	n.Summary = "Raft metastore"
	var corrupt *metastore.CorruptError
	switch err := x.replica.err; {
	case err == nil:
		n.Summary += fmt.Sprintf(", %s after change %d",
			plural(int64(len(x.replica.topics)), "topic", "topics"), x.replica.sequence)
		n.Metastore = &Metastore{Sequence: x.replica.sequence, Topics: topicsOf(x.replica.topics)}
		for _, damage := range x.replica.rebuilt {
			x.damage(n, -1, 0, "metastore-rebuilt",
				damage.Error(),
				"None: the server rebuilds the file from the others on its next start.",
				noAdvice)
		}
		x.olderMetastore(n, x.replica.sequence)
	case errors.Is(err, errors.ErrUnsupported):
		n.Summary += "; not read"
	case errors.Is(err, vfs.ErrLocked):
		n.Summary += "; not read: a server has it open"
	case errors.As(err, &corrupt):
		n.Summary += ", damaged"
		x.damage(n, -1, 0, "metastore",
			fmt.Sprintf("%s: %s", corrupt.File, corrupt.Why),
			effectMeta,
			manual("Copy the data directory, then restore all of raft/ from a volume snapshot. "+
				"The directories under topics/ show which topics existed."))
	default:
		x.unread(n, err)
	}
}

// olderMetastore reports a metastore that has fewer changes than at the last clean shutdown.
func (x *inspector) olderMetastore(n *Node, sequence uint64) {
	if sequence >= x.mark.Metastore {
		return
	}
	advice := restoreOr(AcceptMetastore)
	if sequence == 0 {
		advice = manual("Restore the metastore from a volume snapshot.")
	}
	x.damage(n, -1, 0, "metastore-older",
		fmt.Sprintf("the metastore had %d changes at the last clean shutdown but now has %d",
			x.mark.Metastore, sequence),
		"The server refuses to start.", advice)
}

// raftFile describes the other top-level files of a Raft node. It returns false for an unknown
// name.
func (x *inspector) raftFile(d vfs.Dir, n *Node) bool {
	switch {
	case n.dir && n.Name == importedName:
		n.Kind = KindLeftover
		n.Size = x.sizeBelow(d, n.Name)
		n.Summary = "pre-Raft metastore; not read"
		x.note(n, -1, "imported",
			"an older version's metastore, which was imported into Raft",
			"None: it is never read again. It uses "+bytesText(n.Size)+".")
	case n.dir && n.Name == raftDraft:
		n.Kind = KindLeftover
		n.Size = x.sizeBelow(d, n.Name)
		n.Summary = "partially created Raft metastore"
		x.note(n, -1, "raft-created",
			"the first start was interrupted",
			"None: the next start recreates it.")
	case n.dir && n.Name == raftNext:
		n.Kind = KindLeftover
		n.Size = x.sizeBelow(d, n.Name)
		n.Summary = "metastore to be installed on the next start"
	case n.dir && n.Name == raftBefore:
		n.Kind = KindLeftover
		n.Size = x.sizeBelow(d, n.Name)
		n.Summary = "metastore from before the node rejoined as a new server"
	case !n.dir && n.Name == keySecretName:
		n.Kind = KindPassword
		n.Summary = "secret that encrypts the access keys; keep it"
	case !n.dir && n.Name == passwordName:
		n.Kind = KindPassword
		n.Summary = "generated password of the first user"
		x.note(n, -1, "password",
			"a password stored in plain text",
			"None for the data. Read the password, change it, and remove the file.")
	default:
		return false
	}
	return true
}

// required returns the directories that a data directory must have.
func required(entries []vfs.Info) []string {
	if slices.ContainsFunc(entries, func(e vfs.Info) bool { return e.Dir && e.Name == raftName }) {
		return []string{topicdir.Name, statefile.IngressDir}
	}
	return []string{topicdir.Name, statefile.IngressDir, metastoreName}
}
