package inspect

import (
	"fmt"

	"narad/env/vfs"
)

// pastBadSectors returns a view of d in which an unreadable page is corrupt, as it is for the
// server. A repair acts on the findings, so it waits to see whether an error lasts, as the server
// does.
func (x *inspector) pastBadSectors(d vfs.Dir) vfs.Dir {
	note := func(r vfs.LostRange) { x.unreadable = append(x.unreadable, r) }
	if !x.o.ForRepair {
		return vfs.SkipUnreadable(d, note)
	}
	watch := x.env.NewSectorWatch()
	watch.OnLost = note
	watch.Await()
	return watch.Wrap(d)
}

// reportUnreadable adds a finding for each unreadable range in n, or below it.
func (x *inspector) reportUnreadable(n *Node) {
	for _, r := range x.unreadable {
		if r.Path == n.file || (n.file == "." && !n.dir && r.Path == n.Name) {
			x.damage(n, r.From, r.To-r.From, "unreadable",
				fmt.Sprintf("the disk cannot read these bytes: %v", r.Err),
				"If that lasts, the server treats them as corrupt. "+
					"The file's other findings say what that costs.",
				manual("Check the kernel log for disk errors. If the volume was only away, "+
					"inspect it again. Otherwise plan to replace the disk."))
		}
	}
	for _, child := range n.Children {
		x.reportUnreadable(child)
	}
}
