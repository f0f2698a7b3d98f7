package inspect

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"narad/engine/topicdir"
	"narad/env/vfs"
	"narad/internal/base"
	"narad/internal/metastore"
	"narad/internal/statefile"
)

// expected returns the partitions of t that must have a directory: all of them on a single node,
// and the listed ones in a cluster.
func (x *inspector) expected(t metastore.Topic) (partitions []int32) {
	if root := x.dataDir(); root != nil {
		defer root.Close()
		if _, err := root.Stat(topicdir.ListDir); err == nil {
			_, held, _ := topicdir.ReadList(root, topicdir.ListDir+"/"+string(t.ID))
			return slices.Sorted(maps.Keys(held))
		}
	}
	for p := range t.Partitions {
		partitions = append(partitions, p)
	}
	return partitions
}

// listDirectory inspects a cluster member's lists of local partitions.
func (x *inspector) listDirectory(d vfs.Dir, n *Node, entries []vfs.Info) {
	n.Kind, n.Summary = KindListDir, "lists of this node's partitions"
	for _, e := range entries {
		c := x.child(n, e)
		if e.Dir || !topicdir.IsIncarnation(e.Name) {
			x.orphan(d, c)
			continue
		}
		c.Kind = KindList
		c.ID = base.Incarnation(e.Name)
		topic, held, err := topicdir.ReadList(d, e.Name)
		switch {
		case errors.Is(err, statefile.ErrDamaged):
			c.Summary = "damaged list"
			x.damage(c, 0, c.Size, "list", err.Error(),
				"The node refuses to serve its partitions of this topic.",
				restoreOr(RemoveList))
		case err != nil:
			x.unread(c, err)
		default:
			c.Summary = fmt.Sprintf("partitions %v of topic %q", slices.Sorted(maps.Keys(held)), topic)
		}
	}
}

// copyDirectory reports a partition copy created or left behind by a move.
func (x *inspector) copyDirectory(d vfs.Dir, n *Node, c topicdir.Copy) {
	n.Kind = KindCopyDir
	n.Size = x.sizeBelow(d, n.Name)
	n.Summary = fmt.Sprintf("%s copy of partition %d, from epoch %d; not read",
		c.Kind, c.Partition, c.Epoch)
	if c.Kind == topicdir.Quarantined {
		x.warn(n, -1, "aside", "a partition copy that was quarantined after a takeover, or to be filled anew",
			"It is not served, and uses "+bytesText(n.Size)+` until you remove it. `+
				`"narad salvage" gets its messages back.`)
		return
	}
	x.note(n, -1, "move", "a partition copy from a current or finished move",
		"None. Do not remove it: it may hold messages that no other node has.")
}
