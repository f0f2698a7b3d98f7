package inspect

import (
	"bytes"
	"fmt"
	"io"
	"io/fs"

	"narad/env/vfs"
	"narad/internal/record"
)

// single inspects one file, using its siblings for context.
func (x *inspector) single(d vfs.Dir, info vfs.Info) (*Node, error) {
	f, err := d.Open(info.Name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	if info.Size, err = f.Size(); err != nil {
		return nil, err
	}
	x.meter.total = info.Size
	n := &Node{Name: info.Name, file: ".", Size: info.Size}
	n.Kind = kindOfFile(info.Name)
	if n.Kind == KindUnknown {
		n.Kind = sniff(f)
	}
	siblings, err := d.List()
	if err != nil {
		siblings = []vfs.Info{info} // the file can be inspected without its neighbours
	}
	x.loadTopics()
	x.addToTotals(n)
	switch n.Kind {
	case KindWAL:
		x.singleWAL(d, n, f, siblings)
	case KindLog:
		x.singleLog(n, f, siblings)
	case KindProgress:
		x.progressFile(d, n)
	case KindNames:
		x.names(d, n)
	case KindCheckpoint:
		x.checkpointFile(d, n)
	case KindAhead:
		x.aheadFile(alias{d, aheadName, n.Name}, n, x.ownerAbove())
	case KindOffset:
		x.offsetFile(alias{d, offsetName, n.Name}, n)
	case KindLedger:
		x.ledgerFile(d, n, x.ownerAbove())
	case KindLedgerEnd:
		x.endFile(d, n)
	case KindLedgerRun:
		x.singleRun(d, n)
	case KindIncarnation:
		x.incarnationFile(d, n, "")
	case KindSnapshot:
		x.snapshotFile(n, x.readAll(d, n))
	case KindJournal:
		x.journalFile(n, x.readAll(d, n))
	case KindIndex:
		x.indexFile(d, n)
	case KindBounds:
		x.boundsFile(d, n, owner{})
	case KindClean:
		x.cleanMarkFile(d, n)
	case KindCursors:
		x.cursorFile(d, n)
	case KindEndings:
		x.endingsFile(d, n)
	case KindClock:
		x.clockFile(d, n)
	case KindFormat:
		n.Summary = formatSummary
	case KindLock:
		x.lockFile(n)
	case KindLeftover:
		x.leftover(n)
	case KindOther:
		n.Summary = "file from another Narad release; not read"
	default:
		return nil, fmt.Errorf("%s: not a Narad file, judging by its name and first bytes", x.path)
	}
	return n, nil
}

// sniff derives the kind of a renamed file from its first bytes.
func sniff(f vfs.File) Kind {
	b := make([]byte, record.FrameHeaderSize)
	n, err := f.ReadAt(b, 0)
	if err != nil && err != io.EOF {
		return KindUnknown
	}
	b = b[:n]
	switch {
	case bytes.HasPrefix(b, []byte("NWAL")):
		return KindWAL
	case bytes.HasPrefix(b, record.FrameMagic[:]):
		return KindLog
	case bytes.HasPrefix(b, []byte("NAAH")):
		return KindAhead
	case bytes.HasPrefix(b, []byte("NLDG")):
		return KindLedger
	case bytes.HasPrefix(b, []byte("NARADMSS")):
		return KindSnapshot
	case bytes.HasPrefix(b, []byte("NARADMSJ")):
		return KindJournal
	}
	return KindUnknown
}

// alias presents file under another name, so that renamed copies can be read by code that expects a
// fixed name.
type alias struct {
	vfs.Dir
	name, file string
}

// Open implements vfs.Dir.
func (a alias) Open(name string) (vfs.File, error) {
	if name != a.name {
		return nil, &fs.PathError{Op: "open", Path: name, Err: fs.ErrNotExist}
	}
	return a.Dir.Open(a.file)
}
