package inspect

import (
	"errors"
	"io/fs"
	"strings"

	"narad/env/vfs"
)

// add adds a finding about a node to the report. A file has at most findingsMax findings; the
// totals count all.
func (x *inspector) add(n *Node, f Finding) {
	f.File = n.file
	if f.Severity.rank() > n.Worst.rank() {
		n.Worst = f.Severity
	}
	t := &x.report.Totals
	switch f.Severity {
	case SeverityDamage:
		t.Damage++
	case SeverityUnread:
		t.Unread++
	case SeverityWarning:
		t.Warnings++
	default:
		t.Notes++
	}
	switch x.perFile[n.file]++; {
	case x.perFile[n.file] < findingsMax:
		x.report.Findings = append(x.report.Findings, f)
	case x.perFile[n.file] == findingsMax:
		x.report.Findings = append(x.report.Findings, Finding{
			Severity: f.Severity, File: n.file, Offset: f.Offset, Code: "more",
			What:   "there are more findings in this file; only the totals count them",
			Effect: "The first findings are above.",
		})
	}
}

func (x *inspector) damage(n *Node, at, length int64, code, what, effect, advice string) {
	x.add(n, Finding{Severity: SeverityDamage, Offset: at, Length: length, Code: code, What: what, Effect: effect, Advice: advice})
}

func (x *inspector) warn(n *Node, at int64, code, what, effect string) {
	x.add(n, Finding{Severity: SeverityWarning, Offset: at, Code: code, What: what, Effect: effect})
}

func (x *inspector) note(n *Node, at int64, code, what, effect string) {
	x.add(n, Finding{Severity: SeverityNote, Offset: at, Code: code, What: what, Effect: effect})
}

// unread reports an error of the operating system.
func (x *inspector) unread(n *Node, err error) {
	at := int64(-1)
	var r *readError
	if errors.As(err, &r) {
		at = r.offset
	}
	effect := "The state of the rest is unknown. A broker fails to read it too: it keeps trying or refuses to start."
	advice := "Look for disk errors in the kernel's log; copy the file before anything else is tried."
	if errors.Is(err, fs.ErrNotExist) && !x.report.Locked {
		n.Summary = "gone"
		x.note(n, -1, "vanished", "it was there when its directory was listed, and is gone", "None: a broker that is running removed it.")
		return
	}
	if errors.Is(err, fs.ErrPermission) {
		effect = "Its state is unknown."
		advice = "Run this as the user that owns the data directory."
	}
	n.Summary = "could not be read"
	x.add(n, Finding{Severity: SeverityUnread, Offset: at, Code: "unread", What: err.Error(), Effect: effect, Advice: advice})
}

// stray reports an entry that does not belong to its directory.
func (x *inspector) stray(d vfs.Dir, n *Node) {
	switch {
	case n.Kind == KindLeftover:
		x.leftover(n)
	case n.Name == "reserve":
		n.Kind, n.Summary = KindLeftover, "space that is given back when the disk is full"
	case strings.HasSuffix(n.Name, ".lost"):
		n.Kind, n.Summary = KindLeftover, "bytes of damaged messages that were lost"
		x.note(n, -1, "lost-bytes", "the bytes of a damaged place in the ingress log, with messages that were not dispatched", "None: it is kept for you. Remove it when you have looked.")
	case n.Kind == KindOther:
		n.Summary = "of another release of Narad; not read"
		x.note(n, -1, "other-release", "a file that other releases of Narad keep here; this one neither reads nor writes it", "None for this release.")
	case n.dir:
		n.Kind = KindUnknown
		n.Size = x.sizeBelow(d, n.Name)
		n.Summary = "unknown directory; not read"
		x.warn(n, -1, "unknown", "Narad makes no directory of this name here", "None: Narad ignores it.")
	default:
		n.Kind = KindUnknown
		n.Summary = "unknown file"
		x.warn(n, -1, "unknown", "Narad makes no file of this name here", "None: Narad ignores it.")
	}
}

func (x *inspector) leftover(n *Node) {
	n.Summary = "left by an interrupted write"
	x.note(n, -1, "leftover", "a temporary file that an interrupted write left", "None: it was never part of the data.")
}
