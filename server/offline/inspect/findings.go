package inspect

import (
	"errors"
	"io/fs"
	"strings"

	"narad/engine/ledger"
	"narad/env/vfs"
)

// add records a finding for n. At most maxFindings are kept per file, but the totals count all.
func (x *inspector) add(n *Node, f Finding) {
	f.File = n.file
	x.allowForCopies(&f)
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

	x.perFile[n.file]++
	switch {
	case x.perFile[n.file] < maxFindings:
		x.report.Findings = append(x.report.Findings, f)
	case x.perFile[n.file] == maxFindings:
		x.report.Findings = append(x.report.Findings, Finding{
			Severity: f.Severity, File: n.file, Offset: f.Offset, Code: "more",
			What:   "this file has more findings, which appear only in the totals",
			Effect: "The first findings are above.",
		})
	}
}

// damage reports damage in length bytes of n, starting at byte at. See [Finding] for the arguments.
func (x *inspector) damage(n *Node, at, length int64, code, what, effect string, advice remedy) {
	x.add(n, Finding{
		Severity: SeverityDamage, Offset: at, Length: length,
		Code: code, What: what, Effect: effect, Advice: advice.text, Repair: advice.repair,
	})
}

// refuse is like damage, for a reason why the server does not open a partition. Later checks then
// leave out what it would do on opening it.
func (x *inspector) refuse(n *Node, at, length int64, code, what, effect string, advice remedy) {
	x.refused = true
	x.damage(n, at, length, code, what, effect, advice)
}

func (x *inspector) warn(n *Node, at int64, code, what, effect string) {
	x.add(n, Finding{Severity: SeverityWarning, Offset: at, Code: code, What: what, Effect: effect})
}

func (x *inspector) note(n *Node, at int64, code, what, effect string) {
	x.add(n, Finding{Severity: SeverityNote, Offset: at, Code: code, What: what, Effect: effect})
}

// unread reports an I/O error.
func (x *inspector) unread(n *Node, err error) {
	if errors.Is(err, fs.ErrNotExist) && !x.report.Locked {
		n.Summary = "gone"
		x.note(n, -1, "vanished",
			"it disappeared after its directory was listed",
			"None: a running server removed it.")
		return
	}

	at := int64(-1)
	if r, ok := errors.AsType[*readError](err); ok {
		at = r.offset
	}
	effect := "The rest of the file is in an unknown state. The server cannot read it either, " +
		"and will keep retrying or refuse to start."
	advice := "Check the kernel log for disk errors, and copy the file before trying anything else."
	repair := NoRepair
	if errors.Is(err, fs.ErrPermission) {
		effect = "Its state is unknown."
		advice = "Run this as the user that owns the data directory."
	} else if n.Kind == KindLedger || n.Kind == KindLedgerRun {
		advice += " If it will never be readable again, run " + repairCommand + "."
		repair = QuarantineLedger
	}
	n.Summary = "could not be read"
	x.add(n, Finding{
		Severity: SeverityUnread, Offset: at,
		Code: "unread", What: err.Error(), Effect: effect, Advice: advice, Repair: repair,
	})
}

// orphan reports an entry that does not belong in its directory.
func (x *inspector) orphan(d vfs.Dir, n *Node) {
	switch {
	case n.Kind == KindLeftover:
		x.leftover(n)
	case n.Name == "reserve":
		n.Kind, n.Summary = KindLeftover, "reserved space, released when the disk fills up"
	case strings.HasSuffix(n.Name, ".lost"):
		n.Kind, n.Summary = KindLeftover, "saved bytes of lost messages"
		x.note(n, -1, "lost-bytes",
			"messages that had not reached their partitions, from a damaged WAL or a replaced replica",
			`None. "narad salvage" gets back any that are intact. Remove it afterwards.`)
	case n.Kind == KindOther:
		n.Summary = "from another Narad release; not read"
		x.note(n, -1, "other-release",
			"a file used by other Narad releases; this one neither reads nor writes it",
			"None for this release.")
	case n.dir:
		n.Kind = KindUnknown
		n.Size = x.sizeBelow(d, n.Name)
		n.Summary = "unknown directory; not read"
		x.warn(n, -1, "unknown",
			"Narad does not create a directory with this name here",
			"None: Narad ignores it.")
	default:
		n.Kind = KindUnknown
		n.Summary = "unknown file"
		x.warn(n, -1, "unknown",
			"Narad does not create a file with this name here",
			"None: Narad ignores it.")
	}
}

// leftover reports a file that the server no longer needs.
func (x *inspector) leftover(n *Node) {
	if strings.HasSuffix(n.Name, ledger.QuarantineSuffix) {
		n.Summary = "quarantined by narad repair; not read"
		x.note(n, -1, "ledger-quarantined",
			"a file of a ledger that was repaired",
			"None: it is kept for investigation. Remove it when you are done.")
		return
	}
	n.Summary = "left by an interrupted write"
	x.note(n, -1, "leftover",
		"a temporary file left by an interrupted write",
		"None: it was never part of the data.")
}
