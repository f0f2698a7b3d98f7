package check

import (
	"bytes"
	"fmt"
	"math"
	"path"
	"strconv"
	"strings"
	"syscall"

	"narad/engine/dispatch"
	"narad/engine/ledger"
	"narad/engine/topicdir"
	"narad/env/vfs"
	"narad/internal/record"
	"narad/sim/model"
)

// This file checks that files are renamed and removed in an order that is safe at a power loss. For
// example, a file's contents must be durable before it gets its final name (INV-02), and a removal
// must be durable before anything relies on it (INV-32).
//
// A missing sync between two such steps does harm only if power is lost between them, and even then
// only sometimes. These checks therefore follow the renames and removals themselves, and ask the
// disk whether what each relies on is durable.

const (
	spillPath   = dataDir + "/ingress/parked"
	reroutePath = dataDir + "/ingress/detours"
)

// removal is the newest removal of messages from a directory.
type removal struct {
	path string
	run  int
}

// checkNamed checks that a file is renamed only once its contents are durable, or a power loss
// could leave a torn file under the name of an intact one. A new file is empty, and so passes.
func (n *Node) checkNamed(file string) {
	n.checkRecognized(file)
	setAside := strings.HasSuffix(file, ledger.QuarantineSuffix) || path.Ext(file) == ".prep"
	// Nothing relies on the contents of a quarantined or a preallocated file. Nor on a file that a
	// move is still copying, until a manifest lists it (invariant M10 of package move).
	if cached := strings.Contains(file, ".incoming-"); cached || setAside {
		return
	}
	n.checked[durableCheck]++
	if lost := n.Machine.Disk().ContentsAtRisk(file); lost != "" {
		n.fail(model.Violate("INV-02",
			"%s has got its name, but a power loss now could lose part of it: %s", model.File(file), lost))
	}
}

// checkRecognized checks that a file in a topic's directory is enough, by itself, for the engine to
// recognize the directory as its own. An interrupted removal can leave any one file behind, and the
// engine never removes a directory that it does not recognize.
func (n *Node) checkRecognized(file string) {
	if path.Dir(path.Dir(file)) != topicsPath {
		return
	}
	d := n.Machine.Disk()
	entry, _, err := d.Lookup(d.Root(), file)
	entry.Name = path.Base(file)
	if err == nil && !entry.Dir && !topicdir.IsTopicDir([]vfs.Info{entry}) {
		n.fail(model.Violate("INV-32", "the engine would not recognize its own file %s", model.File(file)))
	}
}

// checkRemovalOrder checks that a directory's messages are durably removed before the file that
// describes them: a topic's incarnation file, or a spill log's checkpoint. Otherwise a power loss
// could bring back messages that belong to no known incarnation, or that were already delivered.
func (n *Node) checkRemovalOrder(file string) {
	dir, name := path.Dir(file), path.Base(file)
	inSpill, inTopic := path.Dir(dir) == spillPath, path.Dir(dir) == topicsPath
	_, isSegment := segmentBase(name)
	switch last := n.removals[dir]; {
	case isSegment, inSpill && path.Ext(name) == walSuffix, inTopic && isPartitionName(name):
		n.removals[dir] = removal{file, n.run}
	case inSpill && name == "checkpoint", inTopic && name == "incarnation":
		if last.run == n.run {
			n.removedDurably(file+" was removed", last.path)
		}
		delete(n.removals, dir)
	}
}

func isPartitionName(name string) bool { return len(name) == len("p00000") && name[0] == 'p' }

// removedDurably is like staysGone, for a removal whose sync the engine does not retry. A disk
// error therefore waives it.
func (n *Node) removedDurably(what, file string) {
	mayReturn := n.Machine.Disk().MayReturn(file)
	if mayReturn && !n.WaiveDiskError(UnsyncedRemoval, syscall.EIO) {
		n.staysGone("INV-32", what, file)
	}
}

// namedDurably checks that a file's name is durable on a single node. The engine carries on if that
// sync fails, so a disk error waives it.
func (n *Node) namedDurably(what, file string) {
	atRisk := n.cluster == nil && n.Machine.Disk().AtRisk(file, 0, 0) != ""
	if atRisk && !n.WaiveDiskError(UnsyncedName, syscall.EIO) {
		n.survives("INV-25", what, file, 0, 0)
	}
}

// checkRemovedBelow checks that a removal of segments which is reported as complete has freed their
// space for good (RET-04).
func (n *Node) checkRemovedBelow(p *partition, oldest int64) {
	if n.waiveFileChecks(p) {
		return
	}
	for _, name := range n.list(p.directory()) {
		if base, isSegment := segmentBase(name); isSegment && int64(base) < oldest {
			n.failPart(p, model.Violate("INV-32",
				"the log was cut to offset %d, but %s remains", model.Offset(oldest), name))
		}
	}
	last := n.removals[p.directory()]
	if base, _ := segmentBase(path.Base(last.path)); last.run == n.run && int64(base) < oldest {
		n.staysGone("INV-32", "segments removed", last.path)
	}
}

// checkRerouteMarked checks that a reroute has a durable marker file. After a crash, the marker
// tells the dispatcher to look for the messages in the other partition. Without it, the dispatcher
// could store them again in their own partition (WAL-20).
func (n *Node) checkRerouteMarked(v dispatch.Rerouted) {
	marker := fmt.Sprintf("%s/%s.%s.p%05d.to%05d",
		reroutePath, v.From.Topic, v.From.Incarnation, v.From.Partition, v.To.Partition)
	if !n.isThere(marker) && !n.waiveLie(MissingMarker) {
		n.fail(model.Violate("WAL-20", "messages are rerouted, but there is no %s", marker))
	}
	n.survives("WAL-20", "messages rerouted", marker, 0, 0)
}

// checkWALClosed checks that a graceful stop leaves a durable WAL without preallocated space.
func (n *Node) checkWALClosed() {
	if n.Waive(UncheckedFiles, DiskFault.If(n.tail.latched)) || n.waiveLie(UncheckedFiles) {
		return
	}
	file, size := n.newest(ingressPath, walSuffix, math.MaxUint64)
	var head, blank [record.WALHeaderSize]byte
	n.peek(file, 0, head[:])
	if head == blank && file != n.tail.file && path.Base(file) == n.tail.failedRoll {
		orphan, _ := strconv.ParseUint(strings.TrimSuffix(path.Base(file), walSuffix), 10, 64)
		file, size = n.newest(ingressPath, walSuffix, orphan-1)
	}
	n.survives("INV-10", "engine stopped", file, 0, wholeFile)
	end, at := make([]byte, record.WALTrailerSize), max(size-record.WALTrailerSize, 0)
	n.peek(file, at, end)
	untrimmed := bytes.Equal(end, record.AppendWALTrailer(nil, at))
	spare := untrimmed || n.isThere(ingressPath+"/next-segment.prep") || n.Machine.Disk().MayGrow(file)
	if spare && !n.WaiveDiskError(LeftoverSpace, syscall.EIO) {
		n.fail(model.Violate("INV-32", "the engine has stopped, but its WAL keeps preallocated space"))
	}
}
