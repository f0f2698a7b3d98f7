package inspect

import (
	"errors"
	"fmt"
	"slices"

	"narad/engine/topicdir"
	"narad/env/vfs"
	"narad/internal/statefile"
)

// dataDirectory inspects a whole data directory. It loads the metastore first, because the other
// files are checked against its topics.
func (x *inspector) dataDirectory(d vfs.Dir, n *Node, entries []vfs.Info) {
	n.Kind = KindDataDir
	x.loadTopics()
	for _, e := range entries {
		c := x.child(n, e)
		switch {
		case e.Dir && e.Name == topicdir.Name:
			x.descend(d, c, x.topicsDirectory)
		case e.Dir && e.Name == statefile.IngressDir:
			x.descend(d, c, x.ingressParent)
		case e.Dir && e.Name == metastoreName:
			x.descend(d, c, x.metastoreDirectory)
		case e.Dir && e.Name == raftName:
			x.raftDirectory(d, c)
		case e.Dir && e.Name == groupsName:
			x.descend(d, c, x.groupsDirectory)
		case e.Dir && e.Name == lostGroupsName:
			x.lostGroupsDirectory(d, c)
		case e.Dir && e.Name == topicdir.ListDir:
			x.descend(d, c, x.listDirectory)
		case !e.Dir && c.Kind == KindClean:
			x.cleanMarkFile(d, c)
		case !e.Dir && c.Kind == KindClock:
			x.clockFile(d, c)
		case !e.Dir && c.Kind == KindFormat:
			c.Summary = formatSummary
		case !e.Dir && c.Kind == KindLock:
			x.lockFile(c)
		case !e.Dir && e.Name == statefile.ScrubName:
			c.Kind, c.Summary = KindOther, "the progress and findings of the scrub; not read"
		case e.Dir && e.Name == ".moves":
			c.Kind = KindOther
			c.Size = x.sizeBelow(d, e.Name)
			c.Summary = "from another Narad release; not read"
			x.note(c, -1, "other-release",
				"a directory used by other Narad releases",
				"None for this release.")
		default:
			if known := x.raftFile(d, c); !known {
				x.orphan(d, c)
			}
		}
	}

	x.checkGroups(n, entries)
	for _, name := range required(entries) {
		switch {
		case has(entries, name):
		case name == statefile.IngressDir:
			x.damage(n, -1, 0, "missing-directory", "the directory ingress is missing",
				effectNoWAL, restoreOr(CreateWAL))
		default:
			x.damage(n, -1, 0, "missing-directory",
				fmt.Sprintf("the directory %s is missing", name),
				"Its contents are gone. The server creates an empty one, "+
					"but refuses to start if the metastore still has topics.",
				adviceKeep)
		}
	}

	n.Summary = "data directory"
	if x.topicsKnown {
		n.Summary += ", " + plural(int64(len(x.topics)), "topic", "topics")
	}
	switch {
	case x.clean:
		n.Summary += ", clean shutdown"
	case x.report.Locked:
		n.Summary += ", unclean shutdown"
	default:
		n.Summary += ", unclean shutdown or still running"
	}
}

func has(entries []vfs.Info, name string) bool {
	return slices.ContainsFunc(entries, func(e vfs.Info) bool { return e.Name == name })
}

// slowAppendsFile inspects the file that keeps a slow sync from shortening a delay. It is never
// synced, so a bad checksum is no damage.
func (x *inspector) slowAppendsFile(d vfs.Dir, n *Node) {
	n.Kind = KindSlowAppends
	var slow statefile.SlowAppends
	err := statefile.SlowAppendsFile.Read(d, statefile.SlowAppendsName, &slow)
	switch {
	case errors.Is(err, statefile.ErrDamaged):
		n.Summary = "torn by a power loss, and ignored"
	case err != nil:
		x.unread(n, err)
	default:
		n.Summary = fmt.Sprintf("the slowest append of a delayed message took %d ms", slow.LongestMs)
	}
}

// ingressParent inspects the WAL's parent directory.
func (x *inspector) ingressParent(d vfs.Dir, n *Node, entries []vfs.Info) {
	n.Kind = KindIngressDir
	for _, e := range entries {
		c := x.child(n, e)
		switch {
		case e.Dir && e.Name == produceName:
			x.descend(d, c, x.ingressDirectory)
			n.Summary = c.Summary
		case !e.Dir && e.Name == statefile.SlowAppendsName:
			x.slowAppendsFile(d, c)
		case e.Dir && e.Name == reroutesName:
			x.descend(d, c, x.rerouteDirectory)
		case e.Dir && e.Name == parkedName:
			x.descend(d, c, x.spillDirectory)
		default:
			x.orphan(d, c)
		}
	}

	x.checkSpillLogs(d, n)
	if !has(entries, produceName) {
		x.damage(n, -1, 0, "missing-directory",
			"the directory produce is missing",
			effectNoWAL, restoreOr(CreateWAL))
	}
}
