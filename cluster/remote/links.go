package remote

import (
	"errors"
	"fmt"
	"slices"

	"narad/cluster/fanout"
	"narad/internal/base"
	"narad/internal/metastore"
	"narad/internal/phrase"
)

// Start positions for a new child.
const (
	FromAttach     = "attach"
	FromUnconsumed = "unconsumed"
	FromEarliest   = "earliest"
)

const advisedRetentionMs = 72 * 3_600_000 // covers a weekend outage

// Spec describes a new remote child.
type Spec struct {
	Child   string
	DelayMs int64
	DryRun  bool
	// Attach sets TargetID and CreatedAt.
	metastore.RemoteLink
}

// Attached is the result of an attach or a dry run.
type Attached struct {
	metastore.ParentLink
	Checks   Checks
	Warnings []string
}

// Attach adds a remote child after every live node has checked the target. It may fail with Checks,
// *QuotaError, fanout.ErrNoAttachPoint or the errors of [metastore.AttachRemote].
func (m *Remotes) Attach(
	parent metastore.Topic, spec Spec, guards ...metastore.Guard,
) (a Attached, err error) {
	if !slices.Contains([]string{FromAttach, FromUnconsumed, FromEarliest}, spec.From) {
		return a, fmt.Errorf("%w link: from must be attach, unconsumed or earliest", metastore.ErrInvalid)
	}

	a.ParentLink = m.fanout.NewLink(parent, spec.Child, spec.DelayMs)
	a.Warnings = m.warnings(parent)
	a.Remote = &spec.RemoteLink
	// The plan reads a when it runs, so the real change includes what is filled in below.
	plan := func(*metastore.State) (metastore.Change, error) {
		return metastore.AttachRemote(a.ParentLink), nil
	}
	// A link that the metastore would reject costs no quota and sends no request to the remote.
	if err := m.dryRun(plan); err != nil {
		return a, err
	}

	limit := childWrites
	if spec.DryRun {
		limit = testsOf(spec.Name) // a dry run only checks the remote, as Test does
	}
	if err := m.spend(limit); err != nil {
		return a, err
	}

	a.Checks = m.checkAll(Probe{Remote: spec.Name, Topic: spec.Topic, Source: parent.Name})
	if a.Checks.Failure() != nil {
		return a, a.Checks
	}
	a.Remote.TargetID = a.Checks[0].TargetID // all nodes agree
	a.Remote.CreatedAt = m.unixNow()

	ends, err := m.fanout.Ends(parent)
	for _, p := range ends {
		start := metastore.Start{Offset: startOf(p, spec.From), Lineage: p.Lineage}
		a.Starts = append(a.Starts, start)
	}
	if err != nil || spec.DryRun {
		return a, err
	}
	return a, m.fanout.Change(plan, guards...)
}

// startOf returns the offset in a partition for a start position, such as [FromEarliest].
func startOf(p *fanout.Partition, from string) base.Offset {
	switch from {
	case FromEarliest:
		return p.Oldest
	case FromUnconsumed:
		return max(p.Oldest, p.Frontier+1)
	}
	return p.End
}

func (m *Remotes) warnings(parent metastore.Topic) []string {
	all := []string{}
	if ms := parent.ExpiryMs(); ms != 0 && ms < advisedRetentionMs {
		all = append(all, "the parent keeps records for less than 72 hours; a longer outage loses some")
	}
	if !m.Restricted() {
		all = append(all, "remotes.allowed_hosts is empty, so administrators may copy to any public host")
	}
	return all
}

// Pause pauses a link once its in-flight requests finish.
func (m *Remotes) Pause(link metastore.ParentLink, pause metastore.Pause, guards ...metastore.Guard) error {
	edit := func(p *metastore.Pause, _ *metastore.RemoteLink) { *p = pause }
	return m.editChild(link, edit, guards...)
}

// Resume resumes a link and rechecks its target immediately. If acceptTarget is set, the link
// adopts whichever remote topic now has the name. It may fail with Checks, *QuotaError or
// metastore.ErrNotAttached.
func (m *Remotes) Resume(link metastore.ParentLink, acceptTarget bool, guards ...metastore.Guard) error {
	var checks Checks
	if acceptTarget {
		if err := m.spend(childWrites); err != nil {
			return err
		}
		checks = m.checkAll(Probe{Remote: link.Remote.Name, Topic: link.Remote.Topic, Source: link.Parent})
		if checks.Failure() != nil {
			return checks
		}
	}
	return m.editChild(link, func(p *metastore.Pause, l *metastore.RemoteLink) {
		*p = metastore.Pause{}
		if acceptTarget {
			l.TargetID = checks[0].TargetID
		}
	}, guards...)
}

// ErrNotBlocked is returned when skipping a record that the remote has not rejected.
var ErrNotBlocked = errors.New("this record does not block the child")

// Skip drops the record that is blocking a cursor. It may fail with ErrNotBlocked, *QuotaError or
// metastore.ErrNotAttached.
func (m *Remotes) Skip(link metastore.ParentLink, record metastore.Skip, guards ...metastore.Guard) error {
	parent, _ := m.store.Get(link.Parent)
	for _, child := range m.fanout.Children(parent) {
		if child.Epoch != link.Epoch || !isBlockedAt(&child, record) {
			continue
		}
		return m.editChild(link, func(_ *metastore.Pause, l *metastore.RemoteLink) {
			excess := max(0, len(l.Skips)+1-metastore.MaxSkips) // the oldest skips make room
			l.Skips = append(l.Skips[excess:], record)
		}, guards...)
	}
	return ErrNotBlocked
}

// isBlockedAt reports whether one of a child's cursors is stopped by the remote's rejection of
// record.
func isBlockedAt(child *fanout.Child, record metastore.Skip) bool {
	return slices.ContainsFunc(child.Partitions, func(p fanout.Progress) bool {
		at := CursorOf(child, p).BlockedAt
		return at != nil && at.Skip == record
	})
}

func (m *Remotes) editChild(
	link metastore.ParentLink, edit func(*metastore.Pause, *metastore.RemoteLink), guards ...metastore.Guard,
) error {
	if err := m.spend(childWrites); err != nil {
		return err
	}
	return m.fanout.Change(metastore.EditRemoteChild(link, edit), guards...)
}

// Detach removes a remote child. It may fail with metastore.ErrNotAttached or the errors of
// [Remotes.Shipped].
func (m *Remotes) Detach(link metastore.ParentLink, force bool, guards ...metastore.Guard) error {
	if !force {
		if err := m.Shipped(link.Parent, link.Child); err != nil {
			return err
		}
	}
	if err := m.spend(childWrites); err != nil {
		return err
	}
	return m.fanout.Change(metastore.Detach(link.Parent, link.Link), guards...)
}

// UnshippedError means that a remote child lacks, or may lack, accepted messages.
type UnshippedError struct {
	Lag      int64
	Complete bool             // Lag covers all partitions
	Backlog  map[string]int64 // per node: undispatched messages of any topic
	Silent   []string         // nodes that did not respond
}

func (e *UnshippedError) Error() string { return e.Unwrap().Error() }

// Unwrap returns the text with its field marked, so that the CLI can name its own flag.
func (e *UnshippedError) Unwrap() error {
	return phrase.Errorf("a remote child may lack messages (lag %d, %d nodes with a backlog, "+
		"%d silent): wait for it to catch up, or use {force} to abandon them",
		e.Lag, len(e.Backlog), len(e.Silent))
}

// Shipped returns nil if a remote child has every message that the parent had accepted before the
// call (M6). If child is empty, it checks all remote children. It may fail with *UnshippedError or
// *QuotaError.
func (m *Remotes) Shipped(parentName, child string) error {
	selected := func(l metastore.Link) bool {
		return l.Remote != nil && (child == "" || l.Child == child)
	}
	if !slices.ContainsFunc(m.store.State().Children(parentName), selected) {
		return nil
	}

	// Only refusals are rate-limited, so a success gets its use of the quota back.
	if err := m.spend(refusalsOf(parentName)); err != nil {
		return err
	}
	parent, _ := m.store.Get(parentName)
	if err := m.checkShipped(parent, selected); err != nil {
		return err
	}
	m.refund(refusalsOf(parentName))
	return nil
}

// checkShipped returns an *UnshippedError unless the selected children have every accepted message.
func (m *Remotes) checkShipped(parent metastore.Topic, selected func(metastore.Link) bool) error {
	e := &UnshippedError{Complete: true, Backlog: map[string]int64{}}

	// Flush before reading the lag, which does not count messages that are still in a node's WAL.
	// A backlog covers all topics, so it is reported only to explain a failed flush.
	flushed := m.fanout.Flush(parent, askTimeout) == nil
	for _, r := range m.Nodes() {
		if r.Silent {
			e.Silent = append(e.Silent, r.Node)
		} else if !flushed && r.Backlog > 0 {
			e.Backlog[r.Node] = r.Backlog
		}
	}

	for _, c := range m.fanout.Children(parent) {
		if selected(c.Link) {
			e.Lag += c.Lag
			e.Complete = e.Complete && c.Complete
		}
	}

	mayBeUndispatched := !flushed || len(e.Silent) > 0
	mayLag := e.Lag > 0 || !e.Complete
	if mayBeUndispatched || mayLag {
		return e
	}
	return nil
}
