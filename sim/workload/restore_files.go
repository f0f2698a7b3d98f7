package workload

import (
	"bytes"
	"maps"
	"math"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"

	clusternode "narad/cluster/node"
	"narad/env"
	"narad/env/vfs"
	"narad/internal/metastore"
	"narad/sim"
	"narad/sim/check"
	"narad/sim/disk"
)

// This file finds messages on disks, to decide which ones a restore may lose. It takes no simulated
// time.

// snapshot is a point-in-time copy of a volume.
type snapshot struct {
	node  *node
	at    env.Instant
	disk  *disk.Disk
	state *metastore.State
	holds claims // what a node that starts from it must not lose
}

type claims map[check.Claim]bool

func (r *restoreRun) snapshot(n *node) *snapshot {
	s := &snapshot{node: n, at: r.e.Now(), disk: n.m.Disk().Clone(), state: r.quorum.Stored(n.m)}
	r.w.Notef(sim.FaultLine, "nemesis: snapshot of %s at version %d", n.name, s.state.Sequence())
	s.disk.PowerLoss(r.w)
	s.holds = r.stored(s.disk, func(string, int32) bool { return true })

	// The WAL answers for an accepted message until a partition has it.
	dispatched := claims{}
	for _, other := range r.nodes {
		maps.Copy(dispatched, r.traces(other.m.Disk(), "data/topics"))
	}
	for c := range r.traces(s.disk, "data/ingress") { // order-free: a set
		if r.judge.IsAccepted(c) && !dispatched[c] {
			s.holds[c] = true
		}
	}
	return s
}

// excuseLosses tells the judge what is lost when volumes are replaced by snapshots: the messages
// that are on the former, and neither in a snapshot nor safe with their partition's owner.
func (r *restoreRun) excuseLosses(from map[*node]*snapshot) {
	r.judge.Renewed()
	discarded, safe := claims{}, claims{}
	for _, n := range r.nodes {
		s, replaced := from[n]
		if n.gone && !replaced {
			continue
		}
		if s != nil {
			maps.Copy(discarded, r.traces(n.m.Disk(), "data"))
			maps.Copy(safe, s.holds)
			continue
		}
		// A former owner may be about to remove its copy, unless its volume is renewed.
		counts := func(topic string, partition int32) bool {
			all := r.quorum.State().Placement(topic)
			return replaced || (int(partition) < all.Len() && all.Of(partition).Owner == n.name)
		}
		if replaced || !n.faulted { // a failed commit may yet be cut off
			maps.Copy(safe, r.stored(n.m.Disk().Durable(), counts))
		}
	}
	for c := range discarded { // order-free: a set
		if !safe[c] && r.judge.Lose(c) {
			r.check.Waive(check.LostMessage, check.NotInSnapshot)
		}
	}
}

var payloadStart = regexp.MustCompile(`m\d{9} `)

// traces returns the messages that have any bytes in a file below dir. A file counts for each topic
// that its path or its content names.
func (r *restoreRun) traces(d *disk.Disk, dir string) claims {
	found := claims{}
	r.eachFile(d, dir, func(root vfs.Dir, file string) {
		if ext := path.Ext(file); ext != ".log" && ext != ".wal" {
			return
		}
		b, err := vfs.ReadFile(root, file, math.MaxInt32)
		r.report(err)
		var ids []int
		for _, payload := range payloadStart.FindAll(b, -1) {
			id, _ := check.MessageID(payload) // the pattern admits no other
			ids = append(ids, id)
		}
		if isPartitionLog(file) { // compaction compresses, whatever the codec
			ids = append(ids, r.messagesIn(root, file)...)
		}
		for _, t := range r.topics {
			if !strings.Contains(file, t.Name) && !bytes.Contains(b, []byte(t.Name)) {
				continue
			}
			for _, id := range ids {
				found[check.Claim{Topic: t.Name, Message: id}] = true
			}
		}
	})
	return found
}

// stored returns the messages in the intact frames of those partitions that count.
func (r *restoreRun) stored(d *disk.Disk, counts func(topic string, partition int32) bool) claims {
	found := claims{}
	r.eachFile(d, "data/topics", func(root vfs.Dir, file string) {
		dir := path.Dir(file)
		topic := path.Base(path.Dir(dir))
		partition, err := strconv.Atoi(strings.TrimPrefix(path.Base(dir), "p")) // fails for a copy
		if !isPartitionLog(file) || err != nil || !counts(topic, int32(partition)) {
			return
		}
		topic, _, _ = strings.Cut(topic, ".kept-")
		for _, id := range r.messagesIn(root, file) {
			found[check.Claim{Topic: topic, Message: id}] = true
		}
	})
	return found
}

// messagesIn returns the messages in the intact frames of a partition's log file.
func (r *restoreRun) messagesIn(root vfs.Dir, file string) (ids []int) {
	f, err := root.Open(file)
	if err != nil {
		r.report(err)
		return nil
	}
	defer f.Close()
	frames, err := framesIn(f, file)
	r.report(err)
	for _, frame := range frames {
		ids = append(ids, frame.ids...)
	}
	isTombstone := func(id int) bool { return id < 0 }
	return slices.DeleteFunc(ids, isTombstone)
}

// eachFile calls do for the files below dir, on a clone of d.
func (r *restoreRun) eachFile(d *disk.Disk, dir string, do func(root vfs.Dir, file string)) {
	root, err := disk.FS(d.Clone()).OpenRoot(".", false)
	if err != nil {
		r.report(err)
		return
	}
	defer root.Close()
	for _, f := range filesUnder(d, dir) {
		if !f.dir {
			do(root, f.path)
		}
	}
}

// quarantined returns the messages in the directories that the nodes report as quarantined, and
// those that are parked for them.
func (r *restoreRun) quarantined() claims {
	found := claims{}
	for _, n := range r.nodes {
		if n.gone { // a quarantine does not block a decommission, and the operator keeps the disk
			maps.Copy(found, r.traces(n.m.Disk(), "data"))
			continue
		}
		var dirs []string
		_, _ = r.try(n, "status", func(b *clusternode.Node) error { // the caller polls
			for _, k := range b.Status().Work.Quarantined {
				dirs = append(dirs, k.Dir)
			}
			return nil
		})
		for _, dir := range slices.Concat(dirs, []string{"ingress/parked"}) {
			maps.Copy(found, r.traces(n.m.Disk(), "data/"+dir))
		}
	}
	return found
}
