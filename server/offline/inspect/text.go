package inspect

import (
	"bufio"
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"text/tabwriter"
	"unicode/utf8"
)

// WriteText writes the report in human-readable form.
func (r *Report) WriteText(w io.Writer) error {
	t := &textWriter{w: bufio.NewWriter(w)}
	if r.Root.dir {
		t.tree(r)
	} else {
		t.file(r)
	}
	t.findings(r)
	t.verdict(r)
	return t.w.Flush()
}

const textWidth = 100

type textWriter struct{ w *bufio.Writer }

func (t *textWriter) printf(format string, a ...any) { fmt.Fprintf(t.w, format, a...) }

// mark returns the margin symbol for a severity.
func mark(s Severity) string {
	switch s {
	case SeverityDamage:
		return "!!"
	case SeverityUnread:
		return "??"
	case SeverityWarning:
		return " !"
	}
	return "  "
}

// tree writes a line for each file and directory.
func (t *textWriter) tree(r *Report) {
	width := 0
	visit(r.Root, 0, func(n *Node, depth int) {
		width = max(width, 2*depth+utf8.RuneCountInString(label(n)))
	})
	width = min(width, 60) // one long name must not push all summaries off the screen

	visit(r.Root, 0, func(n *Node, depth int) {
		if depth == 0 {
			t.printf("%s\n%s %s\n", r.Path, mark(n.Worst), n.Summary)
			return
		}
		name := strings.Repeat("  ", depth-1) + label(n)
		t.printf("%s %-*s %10s  %s\n", mark(n.Worst), width-2, name, sizeText(n.Size), n.Summary)
		indent := "     " + strings.Repeat("  ", depth)
		if n.Worst != "" || r.Root.Kind == KindPartitionDir {
			t.slots(n, indent)
		}
		t.records(n, indent)
	})
}

// label returns a node's name, escaped because file names may contain any byte.
func label(n *Node) string {
	name := preview([]byte(n.Name))
	if n.dir {
		name += "/"
	}
	return name
}

func visit(n *Node, depth int, look func(n *Node, depth int)) {
	look(n, depth)
	for _, c := range n.Children {
		visit(c, depth+1, look)
	}
}

var kindText = map[Kind]string{
	KindWAL:         "WAL segment",
	KindCheckpoint:  "WAL checkpoint",
	KindNames:       "WAL names",
	KindLog:         "partition log segment",
	KindIndex:       "segment index",
	KindBounds:      "partition log bounds",
	KindAhead:       "consumer state",
	KindOffset:      "consumer frontier, for operators and older releases",
	KindLedger:      "ledger journal",
	KindLedgerRun:   "ledger run",
	KindProgress:    "Raft log's synced end",
	KindLedgerEnd:   "ledger journal's synced end",
	KindEndings:     "endings",
	KindCursors:     "child cursors",
	KindIncarnation: "topic incarnation",
	KindSnapshot:    "metastore snapshot",
	KindJournal:     "metastore journal",
	KindClean:       "clean-shutdown marker",
	KindClock:       "wall clock state",
	KindFormat:      "format marker",
	KindLock:        "data directory lock",
	KindPassword:    "first user's password",
	KindLeftover:    "leftover",
	KindOther:       "file from another release",
}

// file writes the contents of one file.
func (t *textWriter) file(r *Report) {
	n := r.Root
	t.printf("%s\n%s %s, %s\n", r.Path, mark(n.Worst), kindText[n.Kind], bytesText(n.Size))
	table := tabwriter.NewWriter(t.w, 0, 8, 2, ' ', 0)
	for _, f := range facts(n) {
		fmt.Fprintf(table, "   %s\t%s\n", f[0], f[1])
	}
	table.Flush()
	t.slots(n, "   ")
	t.records(n, "   ")
}

// facts describes a file as label and value pairs.
func facts(n *Node) (list [][2]string) {
	say := func(word, format string, a ...any) {
		list = append(list, [2]string{word, fmt.Sprintf(format, a...)})
	}
	switch {
	case n.WAL != nil:
		say("holds", "%s", walSummary(n.WAL))
		say("intact", "%s, ending at byte %d of %d",
			plural(n.WAL.Records, "record", "records"), n.WAL.End, n.Size)
		say("state", "%s", segmentState(n.WAL.Sealed))
	case n.Log != nil:
		say("holds", "%s", logSummary(n.Log))
		say("intact", "%s, ending at byte %d of %d",
			plural(n.Log.Frames, "frame", "frames"), n.Log.End, n.Size)
		if n.Log.NewestMs > 0 {
			say("committed", "%s to %s", timeText(n.Log.OldestMs), timeText(n.Log.NewestMs))
		}
		say("state", "%s", segmentState(n.Log.Sealed))
		if n.Log.Tombstones > 0 {
			say("compacted", "%s of acked messages", plural(n.Log.Tombstones, "tombstone", "tombstones"))
		}
	case n.Ledger != nil:
		say("holds", "%s", n.Summary)
		say("intact", "the checkpoint and %s", plural(int64(n.Ledger.Batches), "batch", "batches"))
		say("written", "%s", timeText(n.Ledger.WrittenMs))
		for _, run := range n.Ledger.Runs {
			say("run", "%s", run)
		}
	case n.Metastore != nil:
		say("holds", "%s", n.Summary)
		say("store", "%s", n.Metastore.Store)
		for _, topic := range n.Metastore.Topics {
			say("topic", "%s  incarnation %s, %s",
				topic.Name, topic.ID, plural(int64(topic.Partitions), "partition", "partitions"))
		}
	default:
		say("holds", "%s", n.Summary)
	}
	return list
}

func segmentState(sealed bool) string {
	if sealed {
		return "sealed: another segment follows it"
	}
	return "active: new records are appended to it"
}

// slots writes the two slots of a consumer.ahead.
func (t *textWriter) slots(n *Node, indent string) {
	if n.Ahead == nil {
		return
	}
	for i, s := range n.Ahead.Slots {
		t.printf("%sslot %d (byte %d): %s", indent, i, s.Offset, s.State)
		if s.State != "blank" {
			t.printf(", %q version %d %s", s.Magic, s.Version, s.Encoding)
		}
		if s.Identity != "" {
			t.printf(", identity %s", s.Identity)
			if s.Owned != nil && *s.Owned {
				t.printf(" (this partition)")
			}
			t.printf(",\n%s  sequence %d, %s",
				indent, s.Sequence, settledText(s.Frontier, s.Ahead, s.Ranges))
		}
		t.printf("\n%s  %s\n", indent, s.Why)
	}
}

// records writes the records of a file, if there are any.
func (t *textWriter) records(n *Node, indent string) {
	table := tabwriter.NewWriter(t.w, 0, 8, 2, ' ', 0)
	if len(n.WALRecords) > 0 {
		fmt.Fprintf(table, "%sRECORD\tBYTE\tTOPIC/PARTITION\tCREATED\tKEY\tSIZE\tPAYLOAD\n", indent)
	}
	for _, r := range n.WALRecords {
		fmt.Fprintf(table, "%s%d\t%d\t%s/%d\t%s\t%s\t%d\t%s\n", indent, r.Seq, r.At,
			preview([]byte(r.Topic)), r.Partition, timeText(r.CreatedMs), r.Key, r.PayloadBytes,
			r.Payload+attributesText(r.Attributes))
	}

	if len(n.Records) > 0 {
		fmt.Fprintf(table, "%sOFFSET\tBYTE\tCOMMITTED\tKEY\tSIZE\tPAYLOAD\n", indent)
	}
	for _, r := range n.Records {
		if r.Tombstone {
			r.Payload = "(tombstone)"
		}
		fmt.Fprintf(table, "%s%d\t%d\t%s\t%s\t%d\t%s\n", indent, r.Offset, r.At,
			timeText(r.CommittedMs), r.Key, r.PayloadBytes, r.Payload+attributesText(r.Attributes))
	}

	if len(n.Entries) > 0 {
		fmt.Fprintf(table, "%sOFFSET\tDUE\tFAILURES\tDYING\n", indent)
	}
	for _, e := range n.Entries {
		fmt.Fprintf(table, "%s%d\t%s\t%d\t%s\n",
			indent, e.Offset, timeText(e.DueMs), e.Failures, cmp.Or(e.Dying, "-"))
	}

	if len(n.Changes) > 0 {
		fmt.Fprintf(table, "%sCHANGE\tBYTE\tOPERATION\tTOPIC\tINCARNATION\n", indent)
	}
	for _, c := range n.Changes {
		fmt.Fprintf(table, "%s%d\t%d\t%s\t%s\t%s\n",
			indent, c.Sequence, c.At, c.Op, preview([]byte(c.Topic)), preview([]byte(c.ID)))
	}
	table.Flush()
	if n.Withheld > 0 {
		t.printf("%s… and %d more (--limit)\n", indent, n.Withheld)
	}
}

var severityText = map[Severity]string{
	SeverityDamage:  "DAMAGE",
	SeverityUnread:  "UNREADABLE",
	SeverityWarning: "WARNING",
	SeverityNote:    "NOTE",
}

var outcomeText = map[Outcome]string{
	Clean:      "No damage",
	Damaged:    "DAMAGED",
	Unreadable: "Partly UNREADABLE",
}

// findings writes the findings, the worst first.
func (t *textWriter) findings(r *Report) {
	sorted := slices.Clone(r.Findings)
	slices.SortStableFunc(sorted, func(a, b Finding) int {
		return b.Severity.rank() - a.Severity.rank()
	})
	for _, f := range sorted {
		t.printf("\n%s  %s", severityText[f.Severity], printable(r.fullName(f.File)))
		if f.Offset >= 0 {
			t.printf(", byte %d", f.Offset)
			if f.Length > 0 {
				t.printf(" (%s)", bytesText(f.Length))
			}
		}
		t.printf("\n")
		t.wrap("  ", "  ", capitalize(f.What)+".")
		t.wrap("  Effect: ", "          ", f.Effect)
		if f.Advice != "" {
			t.wrap("  Do:     ", "          ", f.Advice)
		}
	}
}

// fullName returns the name of a file in the report, or the path of the report for ".".
func (r *Report) fullName(file string) string {
	if file == "." {
		return r.Path
	}
	return file
}

// printable replaces control characters in a path.
func printable(s string) string {
	return strings.ToValidUTF8(strings.Map(func(r rune) rune {
		if r < ' ' || r == 0x7f {
			return '?'
		}
		return r
	}, s), "?")
}

func capitalize(s string) string {
	if s != "" && s[0] >= 'a' && s[0] <= 'z' {
		return string(s[0]-'a'+'A') + s[1:]
	}
	return s
}

// wrap word-wraps text at textWidth columns. first is the prefix of the first line, and rest the
// prefix of the others.
func (t *textWriter) wrap(first, rest, text string) {
	line := first
	indent := utf8.RuneCountInString(first)
	used := indent // columns of line
	for _, word := range strings.Fields(text) {
		size := utf8.RuneCountInString(word)
		if used > indent && used+1+size > textWidth {
			t.printf("%s\n", line)
			line = rest
			indent = utf8.RuneCountInString(rest)
			used = indent
		}
		if used > indent {
			line += " "
			used++
		}
		line += word
		used += size
	}
	t.printf("%s\n", line)
}

// verdict writes the outcome and its caveats.
func (t *textWriter) verdict(r *Report) {
	c := r.Totals
	var parts []string
	count := func(n int, one, many string) {
		if n > 0 {
			parts = append(parts, plural(int64(n), one, many))
		}
	}
	count(c.Damage, "damaged region", "damaged regions")
	count(c.Unread, "unreadable region", "unreadable regions")
	count(c.Warnings, "warning", "warnings")
	count(c.Notes, "note", "notes")

	headline := outcomeText[r.Outcome]
	if len(parts) > 0 {
		headline += ": " + strings.Join(parts, ", ")
	}
	t.printf("\n")
	t.wrap("", "",
		fmt.Sprintf("%s. Read %s, %s; nothing was changed.",
			headline, plural(int64(c.Files), "file", "files"), bytesText(c.Bytes)))
	if !r.Complete {
		t.wrap("", "",
			"Only frame headers were read, so damage inside frames is not reported; "+
				"--verify reads everything.")
	}
	if !r.Locked && len(r.Findings) > 0 {
		t.wrap("", "",
			"No lock was held: if a server is running, healthy files may appear to have torn "+
				"tails. Stop it and inspect again.")
	}
}
