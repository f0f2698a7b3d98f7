package crash

import (
	"fmt"
	"io"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/dustin/go-humanize/english"

	"narad/sim/disk"
)

// minimizer reduces a failing state to an earlier one with fewer losses that still fails.
type minimizer struct {
	state      *state
	check      func(*state) (Outcome, error)
	expired    func() bool
	incomplete bool
	err        error
}

// try adopts the given state if the check fails on it.
func (m *minimizer) try(point int, lost []disk.Change) bool {
	m.incomplete = m.incomplete || m.expired()
	if m.incomplete || m.err != nil {
		return false
	}
	t := m.state.trace
	d := t.at(point)
	// An earlier point has not seen all of the changes.
	stamp := d.Stamp()
	lost = slices.DeleteFunc(slices.Clone(lost), func(c disk.Change) bool { return c.Stamp > stamp })
	st := t.state(d, point, lost)
	var o Outcome
	o, m.err = m.check(st)
	if o.failed() {
		m.state = st
	}
	return o.failed()
}

// minimize alternates between restoring operations and moving the crash back, until neither helps.
func (m *minimizer) minimize() {
	t := m.state.trace
	for {
		m.reduce(t.byOp(m.state.lost))
		point := m.state.point
		m.rewind()
		if m.state.point == point {
			break
		}
	}
	// Prefer "the write was lost" to a list of sectors, and call a write torn only if it must be.
	for _, whole := range t.byOp(t.at(m.state.point).Unsynced()) {
		groups := t.byOp(m.state.lost)
		i := slices.IndexFunc(groups, func(g []disk.Change) bool {
			return t.opOf(g[0]) == t.opOf(whole[0])
		})
		if i >= 0 && len(groups[i]) < len(whole) {
			groups[i] = whole
			m.try(m.state.point, slices.Concat(groups...))
		}
	}
}

// reduce restores as many of the lost operations as it can, in shrinking chunks. It starts with the
// oldest, so that the operations that remain lost are close to the crash.
func (m *minimizer) reduce(groups [][]disk.Change) {
	for size := len(groups); size > 0; {
		for i := 0; i < len(groups); {
			rest := slices.Delete(slices.Clone(groups), i, min(i+size, len(groups)))
			if m.try(m.state.point, slices.Concat(rest...)) {
				groups = rest
			} else {
				i += size
			}
		}
		if size == 1 {
			return
		}
		size = min(size+1, len(groups)+1) / 2
	}
}

// rewind moves the crash back to a point where the check fails, and passes one operation earlier.
// That operation is the one that made the losses harmful. It steps back in doubling strides until
// the check passes, and then bisects.
func (m *minimizer) rewind() {
	lost := m.state.lost
	passes := m.state.trace.start - 1
	for step := 1; m.state.point-step > passes; step *= 2 {
		if point := m.state.point - step; !m.try(point, lost) {
			passes = point
		}
	}
	for m.state.point-passes > 1 {
		if point := (passes + m.state.point) / 2; !m.try(point, lost) {
			passes = point
		}
	}
}

// faultMatters reports whether the injected fault, if any, is the cause of the failure.
func (m *minimizer) faultMatters() bool {
	st, t := m.state, m.state.trace
	fails := func(other *state) bool {
		var o Outcome
		o, m.err = m.check(other)
		return o.failed()
	}
	if m.err != nil || t.fault == "" {
		return false
	}

	if t.fault == FailedSync {
		// It matters unless the check also fails had the fsync succeeded.
		d := t.at(t.start - 1)
		d.Sync(t.ops[t.start-1].file)
		return !fails(t.state(t.replay(d, t.start, st.point), st.point, st.lost))
	}

	if len(st.lost) > 0 {
		return false
	}
	if t.ops[st.point-1].kind == opAck {
		return true
	}
	// A full disk matters unless the damage is transient, as in any update that is not atomic.
	end := len(t.ops)
	return fails(t.state(t.at(end), end, nil))
}

// Failure is a distinct way in which the check failed.
type Failure struct {
	Kind    Kind   `json:"kind"`
	Summary string `json:"summary"`
	Missing string `json:"missing"` // the call that would have prevented it, or other advice
	Steps   []Step `json:"steps"`   // the relevant operations, followed by the power loss
	Outcome `json:"check"`

	Count   int  `json:"count"`   // states from the search that were reduced to this cause
	Minimal bool `json:"minimal"` // false if the minimization ran out of time or was unreliable
	Ext4    bool `json:"ext4"`    // the same losses also fail the check under the ext4 model

	State  string `json:"state"`  // directory that holds the files after the power loss
	Replay string `json:"replay"` // command that repeats the check

	signature string // equal for failures with the same cause
}

// Kind classifies a failure.
type Kind string

// The kinds of failures.
const (
	MissingSync    Kind = "missing-fsync"
	MissingDirSync Kind = "missing-directory-fsync"
	TornWrite      Kind = "torn-write"
	NotAtomic      Kind = "not-atomic" // nothing had to be lost
	IgnoredError   Kind = "mishandled-error"
)

// Step is an operation that led to a failure.
type Step struct {
	Number    int    `json:"number"` // position among the workload's operations and acks, from 1; or 0
	Operation string `json:"operation"`
	Fate      string `json:"fate,omitempty"` // what the power loss did to it; "" if it survived
}

// variable matches the parts of file names that differ between files with the same role.
var variable = regexp.MustCompile(`/[0-9a-f]{2}\b|[0-9a-f]*[0-9][0-9a-f]*|tmp[._-]\w+$`)

// diagnose explains a state that has been minimized.
func diagnose(st *state, faultMatters bool) *Failure {
	t := st.trace
	f := &Failure{Count: 1}
	fates, culprit := lostOps(st)
	last := &t.ops[st.point-1] // the operation that made the losses harmful

	var subject []string // identifies the cause, together with f.Kind
	switch {
	case faultMatters:
		f.explainFault(t)
		subject = []string{t.faulted}
	case culprit < 0:
		subject = f.explainNoLoss(last)
	default:
		subject = f.explainLoss(&t.ops[culprit], last)
	}
	if t.fault != "" && !faultMatters {
		f.Summary += fmt.Sprintf(" (in a run where the %s failed)", t.faulted)
	}
	f.signature = string(f.Kind) + variable.ReplaceAllString(strings.Join(subject, "\n"), "#")
	if f.Kind == NotAtomic {
		f.signature += fmt.Sprint(last.kind)
	}
	f.Steps = steps(st, fates)
	return f
}

// lostOps describes what happened to each operation that a state has lost in whole or in part, by
// its index in the trace. culprit is the last of them, or -1.
func lostOps(st *state) (fates map[int]string, culprit int) {
	t := st.trace
	unsynced := map[int][]disk.Change{}
	for _, group := range t.byOp(t.at(st.point).Unsynced()) {
		unsynced[t.opOf(group[0])] = group
	}
	fates = map[int]string{}
	culprit = -1
	for _, group := range t.byOp(st.lost) {
		if i := t.opOf(group[0]); unsynced[i] != nil {
			fates[i] = fate(group, unsynced[i])
			culprit = i
		}
	}
	return fates, culprit
}

// explainNoLoss describes a failure for which a crash right after last is enough. Like explainLoss,
// it returns what identifies the cause.
func (f *Failure) explainNoLoss(last *op) (subject []string) {
	f.Kind = NotAtomic
	if last.kind == opAck {
		f.Summary = fmt.Sprintf("%.80q was printed before its data was written to a file", last.path)
		f.Missing = "a write and an fsync before the acknowledgement (for mapped files, an msync)"
		return nil
	}
	f.Summary = fmt.Sprintf(
		"a crash right after %q cannot be recovered from, even if no write is lost", last)
	f.Missing = "an atomic update: write a new file, fsync it and rename it into place, " +
		"or make recovery accept the intermediate state"
	return []string{last.newPath()}
}

// newPath returns the path that the operation's file has afterwards.
func (o *op) newPath() string {
	if o.toPath != "" {
		return o.toPath
	}
	return o.path
}

func (f *Failure) explainFault(t *trace) {
	f.Kind = IgnoredError
	f.Summary = fmt.Sprintf("the %s failed with ENOSPC, and the workload did not recover from it",
		t.faulted)
	f.Missing = "error handling: do not acknowledge or publish data whose write failed"
	if t.fault == FailedSync {
		f.Summary = fmt.Sprintf("the %s failed with EIO, and the workload relied on the data anyway",
			t.faulted)
		f.Missing = "error handling: Linux drops the data after a failed fsync, and a second fsync " +
			"succeeds without writing it; stop, or write the data again"
	}
}

// explainLoss describes the loss of culprit, which became harmful with last. It returns what
// identifies the cause: the call that is missing.
func (f *Failure) explainLoss(culprit, last *op) (subject []string) {
	event, before := last.event()
	if culprit.changesName() {
		dir := path.Dir(culprit.newPath())
		f.Kind = MissingDirSync
		f.Summary = fmt.Sprintf("%s before %s was synced", event, culprit.noun())
		f.Missing = fmt.Sprintf("fsync of %s after %s and before %s",
			dirName(dir), culprit.noun(), before)
		if culprit == last {
			f.Summary = culprit.noun() + " was not synced"
			f.Missing = fmt.Sprintf("fsync of %s after %s", dirName(dir), culprit.noun())
		}
		return []string{dir}
	}
	f.Kind = MissingSync
	f.Missing = fmt.Sprintf("fsync of %s before %s", culprit.path, before)
	switch {
	case culprit == last && culprit.off < culprit.oldSize:
		f.Kind = TornWrite
		f.Summary = culprit.path + " was overwritten in place, and only part of the write reached the disk"
		f.Missing = "an atomic update, because only 512-byte sectors are atomic: write a new file, fsync it " +
			"and rename it into place, or alternate between two checksummed copies"
	case culprit == last:
		f.Kind = TornWrite
		f.Summary = "an append to " + culprit.path + " reached the disk in part, and recovery does not accept that"
		f.Missing = "recovery that discards an incomplete or zero-filled tail; " +
			"for a new file, write it under another name, fsync it and rename it into place"
	case last.file == culprit.file && last.kind == opRename:
		f.Summary = fmt.Sprintf("%s was renamed to %s before its contents were synced",
			last.path, last.toPath)
		return []string{last.toPath}
	case last.file == culprit.file && last.kind == opLink:
		f.Summary = fmt.Sprintf("%s was linked as %s before its contents were synced",
			last.path, last.toPath)
		return []string{last.toPath}
	case last.file == culprit.file && !last.changesName():
		f.Summary = fmt.Sprintf("two changes to %s reached the disk out of order", culprit.path)
		f.Missing = fmt.Sprintf("fsync of %s between them; if they only work together, an atomic update",
			culprit.path)
	default:
		f.Summary = fmt.Sprintf("%s before %s was synced", event, culprit.noun())
	}
	if f.Kind == TornWrite {
		return []string{culprit.path, fmt.Sprint(culprit.off < culprit.oldSize)}
	}
	return []string{culprit.path}
}

// event describes the operation as a clause, and as a noun.
func (o *op) event() (clause, noun string) {
	switch o.kind {
	case opAck:
		return fmt.Sprintf("%.80q was printed", o.path), "the acknowledgement"
	case opRename:
		return fmt.Sprintf("%s was renamed to %s", o.path, o.toPath), o.noun()
	case opRemove:
		return o.path + " was removed", o.noun()
	case opCreate, opMkdir, opLink:
		return o.newPath() + " was created", o.noun()
	case opTruncate, opAllocate:
		return o.path + " was resized", o.noun()
	case opWrite, opZero:
		return o.path + " was written", o.noun()
	}
	return fmt.Sprintf("%q ran", o), fmt.Sprintf("%q", o)
}

func (o *op) noun() string {
	switch o.kind {
	case opCreate, opMkdir, opLink:
		return "the creation of " + o.newPath()
	case opRename:
		return fmt.Sprintf("the rename of %s to %s", o.path, o.toPath)
	case opRemove:
		return "the removal of " + o.path
	case opTruncate, opAllocate:
		return "the resizing of " + o.path
	}
	return "the write to " + o.path
}

// fate describes the loss of some of an operation's unsynced changes.
func fate(lost, all []disk.Change) string {
	if len(lost) >= len(all) {
		return "lost"
	}
	sectors := func(changes []disk.Change) (n int) {
		for _, c := range changes {
			if c.Part >= 0 {
				n++
			}
		}
		return n
	}
	switch sectors(lost) {
	case 0:
		return "torn: the new size was lost"
	case sectors(all):
		return "torn: the file grew, but the data was lost"
	}
	return fmt.Sprintf("torn: %d of %d changed sectors lost", sectors(lost), sectors(all))
}

// steps lists the lost operations, the injected fault, and the last few operations on the same
// files.
func steps(st *state, fates map[int]string) (out []Step) {
	const maxContext, maxLost = 4, 12
	t, last := st.trace, st.point-1
	files := map[disk.Ino]bool{t.ops[last].file: true}
	for i := range fates {
		files[t.ops[i].file] = true
	}
	context, lost := 0, 0
	for i := last; i >= t.setupEnd-1; i-- {
		if t.fault == FullDisk && i == t.start-1 { // a call that failed is not in the trace
			out = append(out, Step{Operation: t.faulted + " fails with ENOSPC"})
		}
		if i < t.setupEnd {
			break
		}
		o := &t.ops[i]
		switch {
		case fates[i] != "":
			lost++
			if lost > maxLost {
				continue
			}
		case i == last, o.kind == opSyncFailed:
		case context < maxContext && o.file != 0 && (files[o.file] || len(fates) == 0):
			context++
		default:
			continue
		}
		out = append(out, Step{i + 1 - t.setupEnd, o.String(), fates[i]})
	}
	if lost > maxLost {
		out = append(out, Step{
			Operation: english.Plural(lost-maxLost, "earlier operation", ""),
			Fate:      "lost",
		})
	}
	slices.Reverse(out)
	return out
}

// Scope describes the models under which the failure was seen.
func (f *Failure) Scope() string {
	if f.Ext4 {
		return "under the posix and the ext4 model"
	}
	return "under the posix model; the ext4 model rules out this state, but maybe not others (--model ext4)"
}

// Write prints the failure for a terminal.
func (f *Failure) Write(w io.Writer, number int) {
	fmt.Fprintf(w, "failure %d: %s\n", number, f.Summary)
	width := 0
	for _, s := range f.Steps {
		if s.Fate != "" {
			width = max(width, len(s.Operation))
		}
	}
	for _, s := range f.Steps {
		line := fmt.Sprintf("  %7.0d  %-*s", s.Number, width, s.Operation) // 0 is left blank
		if s.Fate != "" {
			line += "  <- " + s.Fate
		}
		fmt.Fprintln(w, strings.TrimRight(line, " "))
	}
	fmt.Fprintf(w, "           -- power loss --\n")
	if !f.Minimal {
		fmt.Fprintf(w, "  note     not minimized: some of these operations may be irrelevant\n")
	}
	fmt.Fprintf(w, "  check    %s%s\n",
		f.Status, strings.ReplaceAll(quoted(f.Output), "\n", "\n         "))
	fmt.Fprintf(w, "  missing  %s\n  where    %s\n  state    %s\n  replay   %s\n",
		f.Missing, f.Scope(), f.State, f.Replay)
}
