package check

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"narad/committer"
	"narad/engine"
	"narad/engine/event"
	"narad/engine/private"
	"narad/internal/base"
	"narad/sim/model"
)

// This file checks that the engine does not take a failed file operation for a success. Such a
// mistake can go unnoticed for a long time before it does harm. So the checker notes the failures,
// and at quiescence compares them with what the engine says about itself. There are two cases:
// consumer state that was not written in full (INV-13), and the new directory of a purged topic
// that could not be renamed into place (INV-31).

// expected records the file operations that failed in this run, for which the engine must not
// assume success.
type expected struct {
	// partial holds the partitions whose last window was not fully written, until they are checked.
	partial  map[engine.Key]bool
	unplaced map[string]unplaced // topics by name
}

// unplaced is a topic whose directory could not be renamed to its final path.
type unplaced struct {
	at   int64 // true time
	next bool  // the directory still had its temporary name
}

func newExpected() expected {
	return expected{map[engine.Key]bool{}, map[string]unplaced{}}
}

func (n *Node) seeExpected(v engine.Event) {
	switch v := v.(type) {
	case event.Consumer:
		if w, ok := v.Event.(committer.WindowWritten); ok {
			key := engine.Key{Topic: w.Key.Topic, Partition: w.Key.Partition}
			delete(n.expected.partial, key)
			if w.Err != nil || w.Stored < w.Ahead {
				n.expected.partial[key] = true
			}
		}
	case event.RetireFailed:
		n.unplaced(v.Name)
	case event.TidyFailed:
		if _, ok := n.expected.unplaced[v.Name]; ok {
			n.unplaced(v.Name)
		}
	case event.TopicPurged:
		// The old directory must have been in place, or the purge would have failed.
		delete(n.expected.unplaced, v.Topic.Name)
	}
}

// unplaced records a failed attempt to rename a topic's directory into place.
func (n *Node) unplaced(name string) {
	next := nextPath(name, n.Incarnation(name))
	n.expected.unplaced[name] = unplaced{at: n.now(), next: n.isThere(next)}
}

// nextPath is the path of an incarnation's directory until the topic's name is free.
func nextPath(name string, incarnation base.Incarnation) string {
	return topicsPath + "/" + name + ".next-" + string(incarnation)
}

func (n *Node) isThere(path string) bool {
	_, _, err := n.Machine.Disk().Lookup(n.Machine.Disk().Root(), path)
	return err == nil
}

// MatchesDisk checks the engine's view of its topics, obtained through describe, at quiescence.
func (n *Node) MatchesDisk(describe func(topic string) (private.TopicView, error)) {
	if !n.serving || n.closing {
		return
	}
	n.written(describe)
	n.placed(describe)
}

// written checks that the engine does not report a partition's consumer state as saved when its
// last window write failed, or could not hold all acks. If the engine believed that, it could close
// the partition as idle and lose those acks (INV-13, COM-36).
func (n *Node) written(describe func(string) (private.TopicView, error)) {
	keys := slices.SortedFunc(maps.Keys(n.expected.partial), func(a, b engine.Key) int {
		return cmp.Or(strings.Compare(a.Topic, b.Topic), cmp.Compare(a.Partition, b.Partition))
	})
	for _, key := range keys {
		delete(n.expected.partial, key)
		p := n.parts[key]
		view, err := describe(key.Topic)
		if err != nil || p == nil || p.gone {
			continue
		}
		if view.Topic.ID != p.topic.ID || int(key.Partition) >= len(view.Partitions) {
			continue
		}
		if view.Partitions[key.Partition].Written && !p.model.IsWritten() {
			committed, _ := p.model.Committed()
			n.failPart(p, model.Violate("INV-13",
				"the engine treats the files as complete (frontier %d, %d ahead), but the last window was not written in full",
				committed, p.model.Ahead()))
		}
	}
}

// placed checks that a purged topic's new directory is renamed into place and that the engine
// notices, because it serves no messages until then (INV-31). A background task retries the rename
// after a delay and after its other work.
func (n *Node) placed(describe func(string) (private.TopicView, error)) {
	if len(n.expected.unplaced) == 0 || n.waivePause(UncheckedDeadline, 5*time.Second) {
		return
	}
	for _, name := range slices.Sorted(maps.Keys(n.expected.unplaced)) {
		view, err := describe(name)
		if err != nil || view.Placed {
			delete(n.expected.unplaced, name)
			continue
		}
		u := n.expected.unplaced[name]
		// The directory was renamed, no failure has been reported since, and no task is working on
		// it.
		if u.next && !n.isThere(nextPath(name, view.Topic.ID)) {
			n.fail(model.Violate("INV-31",
				"at quiescence, the directory for %s is in place after a purge, but the engine has not noticed", name))
		}
		rested := time.Duration(n.now() - max(u.at, n.cycle.tidiedAt))
		if rested > tidyBackoff+n.slack()+maxDrift(tidyBackoff) {
			n.fail(model.Violate("INV-31",
				"at quiescence, the directory for %s is not in place after a purge, and there has been no retry for %v",
				name, rested))
		}
	}
}
