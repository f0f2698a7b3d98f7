package inspect

import (
	"fmt"
	"io"
	"path"
	"path/filepath"
	"time"

	"narad/engine/age"
	"narad/engine/topicdir"
	"narad/env/vfs"
	"narad/internal/base"
	"narad/internal/statefile"
)

// child adds a node for a directory entry.
func (x *inspector) child(parent *Node, e vfs.Info) *Node {
	n := &Node{Name: e.Name, Size: e.Size, dir: e.Dir, file: path.Join(parent.file, e.Name)}
	if !e.Dir {
		n.Kind = kindOfFile(e.Name)
		x.addToTotals(n)
	}
	parent.Children = append(parent.Children, n)
	return n
}

func (x *inspector) addToTotals(n *Node) {
	x.report.Totals.Files++
	x.report.Totals.Bytes += n.Size
}

const formatSummary = "names the format of the data directory, which older releases check"

// lockFile describes the data directory's lock.
func (x *inspector) lockFile(n *Node) {
	n.Summary = "locked while a server runs; never removed"
	if n.Size > 0 {
		x.warn(n, 0, "mark-not-empty",
			fmt.Sprintf("the file has %d bytes; Narad leaves it empty", n.Size),
			"None: its contents are ignored.")
	}
}

// cleanMarkFile inspects the clean-shutdown marker, which records where each log ended.
func (x *inspector) cleanMarkFile(d vfs.Dir, n *Node) {
	b := x.readAll(d, n)
	if b == nil {
		return
	}
	m, err := statefile.DecodeCleanMark(b)
	if err != nil {
		n.Summary = "damaged clean-shutdown marker"
		x.damage(n, 0, n.Size, "clean-mark", err.Error(),
			"The last shutdown is treated as unclean: every consumer.ahead is synced again, "+
				"and a truncated log would go undetected.",
			adviceKeep)
		return
	}
	n.Summary = fmt.Sprintf("clean shutdown; next WAL record %d, ends of %s recorded",
		m.WALNext, plural(int64(len(m.Partitions)), "partition log", "partition logs"))
}

// clockFile inspects the server's record of its wall clock.
func (x *inspector) clockFile(d vfs.Dir, n *Node) {
	b := x.readAll(d, n)
	if b == nil {
		return
	}
	var m age.Mark
	if err := age.MarkFile.Decode(b, &m); err != nil {
		n.Summary = "damaged wall clock state"
		x.damage(n, 0, n.Size, "clock", err.Error(),
			"Retention treats all existing messages as new, and so removes them later than usual.",
			adviceNone)
		return
	}
	n.Summary = fmt.Sprintf("wall clock last read at %s; %s recorded",
		time.UnixMilli(m.WallMs).UTC().Format(time.RFC3339),
		plural(int64(len(m.Jumps)), "jump", "jumps"))
}

// descend opens the subdirectory n of d, and passes it to look.
func (x *inspector) descend(d vfs.Dir, n *Node, look func(vfs.Dir, *Node, []vfs.Info)) {
	sub, err := d.OpenDir(n.Name)
	if err != nil {
		x.unread(n, err)
		return
	}
	defer sub.Close()
	entries, err := sub.List()
	if err != nil {
		x.unread(n, err)
		return
	}
	look(sub, n, entries)
}

// open opens a file and passes it to look.
func (x *inspector) open(d vfs.Dir, n *Node, look func(s *source)) {
	f, err := d.Open(n.Name)
	if err != nil {
		x.unread(n, err)
		return
	}
	defer f.Close()
	x.scanFile(f, n, look)
}

// scanFile passes an open file to look, and reports the progress of reading it.
func (x *inspector) scanFile(f vfs.File, n *Node, look func(s *source)) {
	size, err := f.Size()
	if err != nil {
		x.unread(n, err)
		return
	}
	x.report.Totals.Bytes += size - n.Size // the file may have grown since it was listed
	n.Size = size
	x.meter.begin(n.file, size)
	defer x.meter.end()
	look(&source{file: f, size: size, meter: &x.meter})
}

// readAll reads a whole file. On failure it reports the reason and returns nil.
func (x *inspector) readAll(d vfs.Dir, n *Node) (b []byte) {
	x.open(d, n, func(s *source) {
		if s.size > maxMetaBytes {
			what := fmt.Sprintf("the file is %s, which exceeds this tool's limit of %s",
				bytesText(s.size), bytesText(maxMetaBytes))
			x.add(n, Finding{
				Severity: SeverityUnread, Offset: -1, Code: "too-large", What: what,
				Effect: "It was not read. A server may be able to read it.",
			})
			return
		}
		b = make([]byte, s.size)
		got, err := s.file.ReadAt(b, 0)
		if err != nil && (err != io.EOF || got < len(b)) {
			x.unread(n, &readError{int64(got), err})
			b = nil
		}
	})
	return b
}

// measure totals the bytes to read, for progress reporting.
func (x *inspector) measure(d vfs.Dir, entries []vfs.Info) {
	if x.o.Progress == nil {
		return
	}
	for _, e := range entries {
		if e.Dir {
			x.meter.total += x.sizeBelow(d, e.Name)
		} else {
			x.meter.total += e.Size
		}
	}
}

// sizeBelow returns the total size of the files under a subdirectory of d, ignoring errors.
func (x *inspector) sizeBelow(d vfs.Dir, name string) int64 { return sizeBelow(d, name, 0) }

// maxDepth bounds the depth to which unknown directories are measured.
const maxDepth = 16

func sizeBelow(d vfs.Dir, name string, depth int) (size int64) {
	if depth == maxDepth {
		return 0
	}
	sub, err := d.OpenDir(name)
	if err != nil {
		return 0
	}
	defer sub.Close()
	entries, err := sub.List()
	if err != nil {
		return 0
	}
	for _, e := range entries {
		if e.Dir {
			size += sizeBelow(sub, e.Name, depth+1)
		} else {
			size += e.Size
		}
	}
	return size
}

// takeRecordSlot reports whether the report can list another record from a file of which it already
// lists have. If so, it counts the record.
func (x *inspector) takeRecordSlot(have int) bool {
	if !x.o.Records || have >= x.o.Limit || x.records >= maxRecords {
		return false
	}
	x.records++
	return true
}

// owner is the partition that consumer state belongs to.
type owner struct {
	known       bool // false if the incarnation could not be read
	incarnation base.Incarnation
	partition   int32
}

// ownerAbove determines the partition of the path from the directories above it.
func (x *inspector) ownerAbove() owner {
	for _, at := range []string{x.path, filepath.Dir(x.path)} {
		index, ok := topicdir.ParsePartition(filepath.Base(at))
		if !ok {
			continue
		}
		topic, err := x.fs.OpenRoot(filepath.Dir(at), false)
		if err != nil {
			return owner{}
		}
		defer topic.Close()
		id, err := vfs.ReadFile(topic, topicdir.IncarnationFile, 64)
		if err != nil || !topicdir.IsIncarnation(string(id)) {
			return owner{}
		}
		return owner{known: true, incarnation: base.Incarnation(id), partition: index}
	}
	return owner{}
}
