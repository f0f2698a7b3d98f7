package topicdir

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"strings"

	"narad/env/vfs"
	"narad/internal/base"
	"narad/internal/metastore"
	"narad/internal/statefile"
)

// Found reports whether a topic is listed and its directory is in place. It changes nothing.
func (t *Tree) Found(info metastore.Topic) (bool, error) {
	if l, err := t.list(info.ID); l == nil || err != nil {
		return false, err
	}
	id, err := t.IncarnationAt(info.Name)
	return id == info.ID, ignoreMissing(err)
}

// Provide ensures that a topic has its directory in a cluster. It creates one only if no partition
// was lost with the missing one, or other nodes have copies.
func (t *Tree) Provide(info metastore.Topic) error {
	l, err := t.list(info.ID)
	if errors.Is(err, statefile.ErrDamaged) && info.Replicated() {
		l, err = t.assumeList(info), nil
	}
	if err != nil {
		return err
	}
	if l != nil && len(l.Partitions) > 0 && !t.restored(l) {
		err := t.Locate(info)
		if err == nil || !info.Replicated() {
			return err
		}
		// A missing directory was lost, and must not be recreated (T3). A replicated topic's hides
		// nothing: its partitions stay listed and missing, so they are damaged, and get filled.
		if !t.isVacant(info.Name) {
			return t.reclaim(info, err)
		}
	}

	r, err := t.examine(info.Name)
	if ignoreMissing(err) != nil {
		return err
	}
	if r.id == info.ID && r.mayHaveMessages {
		return err
	}
	if found, err := t.findMoved(info); found || err != nil {
		return err
	}
	// Also remove an empty directory from an earlier attempt.
	if err := t.Tidy(info.Name, NoneAddressed); err != nil {
		return err
	}
	info.Partitions = 0 // Arrange creates the partitions that are assigned here
	return t.Make(info.Name, info)
}

// reclaim rewrites the incarnation file of a replicated topic, if that is the damage for which
// Locate has refused the directory. It returns refusal if the directory may be another topic's.
func (t *Tree) reclaim(info metastore.Topic, refusal error) error {
	damage, ok := errors.AsType[*CorruptError](refusal)
	if !ok || damage.File != Path(info.Name)+"/"+IncarnationFile {
		return refusal
	}
	id, err := t.IncarnationAt(info.Name)
	if ignoreMissing(err) != nil {
		return err
	}
	// A flipped bit can leave a valid ID. Only the partitions can then show whose they are.
	ours := !IsIncarnation(string(id))
	for p := range info.Partitions {
		own := Identity(info.ID, p)
		var found uint64
		err := t.In(info.Name+"/"+PartitionName(p), func(dir vfs.Dir) (err error) {
			found, _, err = identityOf(dir, own)
			return err
		})
		switch {
		case ignoreMissing(err) != nil:
			return err
		case found == 0:
		case found != own:
			return refusal
		default:
			ours = true
		}
	}
	if !ours {
		return refusal
	}
	return t.In(info.Name, func(dir vfs.Dir) error {
		return vfs.ReplaceFile(dir, IncarnationFile, []byte(info.ID))
	})
}

// isVacant reports whether topics/name is known to be missing, or to hold no more than an
// interrupted [Tree.Make] leaves.
func (t *Tree) isVacant(name string) bool {
	var entries []vfs.Info
	err := t.In(name, func(dir vfs.Dir) (err error) {
		entries, err = dir.List()
		return err
	})
	isFinal := func(e vfs.Info) bool { return !strings.HasSuffix(e.Name, ".tmp") }
	return ignoreMissing(err) == nil && !slices.ContainsFunc(entries, isFinal)
}

// Arranged reports whether the list has exactly the partitions assigned to this volume. A topic
// that has grown needs a round even if none of the new partitions is local: it may have had them
// before a recovery, and their unlisted directories must be handed over.
func (t *Tree) Arranged(id base.Incarnation, placement metastore.Placement) bool {
	for p, a := range placement.All() {
		_, listed := t.Holding(id, p)
		concernsVolume := listed || a.HeldBy(t.volume)
		if concernsVolume && !t.Holds(id, p, a) {
			return false
		}
	}
	return t.upToDate(t.lists[id], placement.Len())
}

// Arrange adds and removes partitions until the topic is [Tree.Arranged]. The caller must have
// closed all partitions that the tree does not hold. A failure in one partition does not stop the
// others, except among the replicas of a restored volume.
func (t *Tree) Arrange(info metastore.Topic, placement metastore.Placement) error {
	return t.In(info.Name, func(dir vfs.Dir) error {
		entries, err := dir.List()
		if err != nil {
			return err
		}
		r := arrangement{topic: info.Name, dir: dir, entries: entries, held: t.entriesOf(info.ID)}
		// A recovered metastore may have fewer partitions. If they return, their epochs restart.
		maps.DeleteFunc(r.held, func(p int32, _ Holding) bool { return int(p) >= placement.Len() })

		var failed error
		for p, a := range placement.All() {
			failed = errors.Join(failed, t.arrangePartition(&r, info.ID, p, a))
		}

		// The directories must be durable before the list names them, or a crash would leave a
		// partition that is listed but missing, and so counts as lost.
		if err := dir.Sync(); err != nil {
			return err
		}
		// A retry needs the old list, which alone shows that a replica may be lost or ahead.
		if failed != nil && info.Replicated() && t.hasRestoredList(info.ID) {
			return failed
		}
		if err := t.writeList(info, placement.Len(), r.held); err != nil {
			t.inDoubt[info.ID] = r.held
			return errors.Join(failed, err)
		}
		delete(t.inDoubt, info.ID)
		return failed
	})
}

// arrangePartition brings one partition's directory and list entry in line with its assignment.
func (t *Tree) arrangePartition(
	r *arrangement, id base.Incarnation, p int32, a metastore.Assignment,
) error {
	h, inDoubt := t.inDoubt[id][p]
	mayBeAhead := a.Refounded() && (t.hasRestoredList(id) || a.Converging())
	switch {
	case t.Holds(id, p, a):
		return nil
	case !a.HeldBy(t.volume) && mayBeAhead:
		return r.leave(p, Quarantined) // it may have records that the group's founder lacked
	case !a.HeldBy(t.volume):
		return r.leave(p, Old)
	case inDoubt && h.Since == a.Since:
		r.held[p] = h // an earlier round did everything but write the list
		return nil
	case a.Copied:
		return r.install(p, a.Since)
	case a.Replicated():
		return r.createReplica(p, a.Since)
	default:
		return r.create(p, a.Since)
	}
}

// arrangement is one round of changes to a topic's directory.
type arrangement struct {
	topic   string
	dir     vfs.Dir
	entries []vfs.Info        // before the round
	held    map[int32]Holding // the list after the round
}

// had reports whether the directory had an entry of that name before the round.
func (r *arrangement) had(name string) bool {
	return slices.ContainsFunc(r.entries, func(e vfs.Info) bool { return e.Name == name })
}

// create creates a new partition. A successor volume keeps any files it finds there.
func (r *arrangement) create(p int32, since uint64) error {
	if err := vfs.MakeDir(r.dir, PartitionName(p)); err != nil {
		return err
	}
	r.held[p] = Holding{Since: since, Shift: r.held[p].Shift}
	return nil
}

// createReplica is like create, but marks a partition as used if it is listed and missing. The
// replica then counts as damaged, or a recovery could prefer it to one that has the records.
func (r *arrangement) createReplica(p int32, since uint64) error {
	if _, listed := r.held[p]; listed && !r.had(PartitionName(p)) {
		if err := vfs.ReplaceFile(r.dir, UsedName(p), nil); err != nil {
			return err
		}
	}
	return r.create(p, since)
}

// leave turns a partition into a copy, which the engine never serves (MOV-08, MOV-12).
func (r *arrangement) leave(p int32, kind Kind) error {
	if r.had(UsedName(p)) {
		if err := ignoreMissing(r.dir.Remove(UsedName(p))); err != nil {
			return err
		}
	}
	if r.had(PartitionName(p)) {
		old := Copy{Partition: p, Kind: kind, Epoch: r.held[p].Since}
		if err := old.renameFrom(r.dir, PartitionName(p)); err != nil {
			return err
		}
	}
	delete(r.held, p)
	return nil
}

// install renames a move's incoming copy to the partition's name. It never replaces a directory.
func (r *arrangement) install(p int32, since uint64) (err error) {
	name := PartitionName(p)
	incoming := Copy{Partition: p, Kind: Incoming, Epoch: since - 1}.Name()
	_, listed := r.held[p]
	from := incoming
	switch {
	case r.had(incoming):
		err = r.leave(p, Old) // frees the name, if an older directory has it
	case r.had(name) && !listed:
		from = name // an earlier attempt has renamed it
	default:
		err = &CorruptError{File: Path(r.topic) + "/" + incoming,
			Cause: fmt.Errorf("the copy that this node took over is missing: %w", fs.ErrNotExist)}
	}
	if err != nil {
		return err
	}

	var m Manifest
	if err := ignoreMissing(ManifestFile.Read(r.dir, from+"/"+ManifestName, &m)); err != nil {
		return fmt.Errorf("%s/%s/%s: %w", Path(r.topic), from, ManifestName, err)
	}
	if from != name {
		if err := r.dir.Rename(from, name); err != nil {
			return err
		}
	}
	r.held[p] = Holding{Since: since, Shift: m.Shift}
	return nil
}
