package eventlog

import (
	"log/slog"

	"narad/cluster"
	"narad/cluster/fanout"
	"narad/cluster/group"
	"narad/cluster/move"
	"narad/cluster/remote"
	"narad/cluster/transport/rpc"
	"narad/internal/metastore"
)

// ListenCluster receives an event of the cluster without blocking.
func (l *Log) ListenCluster(v cluster.Event) {
	switch v := v.(type) {
	case rpc.PeerTimingOut:
		l.report(slog.LevelWarn, "calls to a peer keep timing out; check the node and the link to it",
			"peer", v.Peer, "timeouts", v.Calls, "op", v.Op.String())
	case cluster.MemberChanged:
		level, text := memberLine(v.Before, v.After)
		l.report(level, text, "member", v.After.ID, "addr", v.After.Addr)
	case cluster.VerdictRefused:
		l.report(slog.LevelError, "no heartbeats from most voters, so none is being marked dead; "+
			"check this node's connectivity", "silent", v.Silent)
	case cluster.StuckMove:
		l.report(slog.LevelWarn, "partition move is stuck", "topic", v.Topic, "partition", v.Partition,
			"from", v.From, "to", v.To, "reason", v.Code, "error", v.Message)
	case cluster.MoveEnded:
		l.moveEnded(v)
	case cluster.GroupsFailed:
		l.report(slog.LevelError, "cannot start this node's replicas; retrying", "error", v.Err)
	case cluster.Lingering:
		if v.GaveUp {
			l.report(slog.LevelWarn, "cluster.stop_wait is over; replicated partitions lose their majority")
		} else {
			l.report(slog.LevelWarn, "not stopping yet: replicated partitions need this node for their majority; "+
				`"narad cluster status" names the node that is missing, which must be repaired or replaced first`)
		}
	case group.Event:
		l.groupEvent(v)
	case move.Reingesting:
		l.report(slog.LevelWarn, "re-ingesting messages from an old copy because the owner may lack them",
			"topic", v.Place.Topic, "partition", v.Place.Partition, "messages", len(v.Messages))
	case move.CopyQuarantined:
		if v.Damage != nil {
			l.report(slog.LevelError, "quarantined an old copy of a partition that cannot be reingested; "+
				`it may hold messages that the owner lacks, which "narad salvage" gets back`,
				"dir", v.Dir, "error", v.Damage)
		} else {
			l.report(slog.LevelWarn, "quarantined an old copy of a partition; remove it when no longer needed",
				"dir", v.Dir)
		}
	}
}

func (l *Log) groupEvent(v group.Event) {
	if v.Kind == group.Voted { // the winner reports the election
		return
	}
	level := slog.LevelInfo
	var attrs []any
	if v.Group >= 0 {
		attrs = append(attrs, "group", v.Group+1, "term", v.Term) // numbered as in the metastore
	}
	if v.Err != nil {
		level = slog.LevelWarn
		attrs = append(attrs, "error", v.Err)
	}
	text := "replication: " + string(v.Kind)
	switch v.Kind {
	case group.HandingOver:
		if v.Err == nil {
			level = slog.LevelDebug // SteppedDown follows
		}
	case group.Diverged:
		level = slog.LevelError
		text += `; this node's copy is quarantined, and "narad salvage" gets its messages back`
	case group.Stuck:
		level = slog.LevelError
		text += `; start its nodes, empty if their disks are lost; if all are up, ` +
			`"narad cluster status" says whether to run "narad cluster recover"`
	case group.StuckOnSlowDisk:
		level = slog.LevelError
		text += "; check the storage"
	case group.LastCopyFailing:
		level = slog.LevelError
		text += `; if it is damaged, "narad cluster status" says how to go on`
	}
	l.report(level, text, attrs...)
}

func (l *Log) moveEnded(v cluster.MoveEnded) {
	level := slog.LevelInfo
	text := "partition moved to this node"
	if v.Promoted {
		level = slog.LevelWarn
		text = "move source is dead; this node now serves its copy of the partition"
	}
	l.report(level, text, "topic", v.Topic, "partition", v.Partition, "from", v.Source,
		"bytes", v.Copied, "took", v.Took.String(), "frozen", v.Frozen.String())
}

// report queues a log line.
func (l *Log) report(level slog.Level, text string, attrs ...any) {
	l.Listen(line{level, text, attrs})
}

// IsEvent lets a formatted line pass through the event queue.
func (line) IsEvent() {}

// memberLine describes the most important difference between two states of a member.
func memberLine(before, after metastore.Member) (slog.Level, string) {
	switch {
	case after.Removed:
		return slog.LevelInfo, "member left the cluster"
	case before.Volume == "" || before.Removed:
		return slog.LevelInfo, "member joined the cluster"
	case before.Volume != after.Volume:
		return slog.LevelWarn, "member returned with a new or restored data directory"
	case after.Dead && !before.Dead:
		return slog.LevelWarn,
			"member marked dead; its unreplicated messages are unavailable until it returns"
	case before.Dead && !after.Dead:
		return slog.LevelInfo, "member is alive again"
	case after.Draining && !before.Draining:
		return slog.LevelInfo, "member decommission started"
	case before.Draining && !after.Draining:
		return slog.LevelInfo, "member decommission cancelled"
	}
	return slog.LevelDebug, "member updated"
}

// childLine returns the log line for a fan-out event.
func childLine(v fanout.Event) (level slog.Level, text string, attrs []any) {
	about := func(c fanout.Cursor, more ...any) []any {
		attrs := []any{"topic", c.Parent.Topic, "partition", c.Parent.Partition, "child", c.Child}
		return append(attrs, more...)
	}
	switch v := v.(type) {
	case fanout.Dropped:
		attrs = about(v.Cursor, "from", v.From, "below", v.Below, "lost", v.Records)
		if v.Records > 0 && v.Damaged {
			return slog.LevelError, "child skipped a corrupt parent record", attrs
		}
		if v.Records > 0 {
			return slog.LevelWarn, "child fell behind its parent's retention", attrs
		}
	case fanout.Replaying:
		return slog.LevelWarn, "child may receive duplicate records",
			about(v.Cursor, "from", v.From, "reason", v.Reason)
	case fanout.Abandoned:
		return slog.LevelWarn, "child had not caught up when its parent was deleted, purged or " +
				"detached; the remaining messages are dropped",
			[]any{"topic", v.Parent, "child", v.Child, "lag", v.Records, "lag_complete", v.Complete}
	case remote.Skipped:
		return slog.LevelWarn, "remote child skipped a record at an administrator's request",
			[]any{"topic", v.Parent, "partition", v.Partition, "child", v.Child, "offset", v.Offset}
	case fanout.Stalled:
		return slog.LevelWarn, "fan-out to child stalled; retrying",
			about(v.Cursor, "error", v.Cause)
	case fanout.CursorsFailed:
		return slog.LevelWarn, "could not read or write child cursors",
			[]any{"topic", v.Parent.Topic, "partition", v.Parent.Partition, "error", v.Cause}
	}
	return slog.LevelDebug, "", nil
}
