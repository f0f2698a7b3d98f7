package inspect

import (
	"errors"
	"fmt"

	"narad/env/vfs"
	"narad/internal/topicdir"
)

// cursorsShown bounds the children that the summary of a file names.
const cursorsShown = 5

// cursorFile inspects the file that records how far each child has copied a partition.
func (x *inspector) cursorFile(d vfs.Dir, n *Node) {
	file, err := topicdir.ReadCursors(d)
	if err != nil && !errors.Is(err, topicdir.ErrDamaged) {
		x.unread(n, err)
		return
	}
	if err != nil {
		n.Summary = "damaged cursors of children"
		x.damage(n, 0, n.Size, "cursors", err.Error(),
			"Each child is sent the records since its attach again, and stores those that it lacks.",
			"None is needed: the broker writes the file anew.")
		return
	}
	n.Cursors = file.Cursors
	n.Summary = plural(int64(len(file.Cursors)), "child", "children")
	for _, c := range file.Cursors[:min(len(file.Cursors), cursorsShown)] {
		n.Summary += fmt.Sprintf("; %q goes on at offset %d", c.Child, c.Next)
	}
}
