package workload

import (
	"path"
	"slices"

	"narad/segment"
	"narad/sim"
	"narad/sim/plan"
)

// The saved index of a log's newest segment is only a hint, which a node must verify before it
// relies on it (LOG-26). While a node is down, some runs therefore damage that index, delete it or
// put another in its place. No checker waives anything for that, and the node must report no damage
// (INV-37).

const spoiledIndex plan.Name = "spoiled indexes"

func init() {
	features.Register(plan.Feature{
		Name: spoiledIndex, Stage: plan.Sizes, Share: 67,
		Needs: needs(plan.Needing("only then is a short log long enough for a saved index",
			tightLimits)),
	})
}

// spoilIndexes changes about half of the saved indexes of a node that is down.
func (n *node) spoilIndexes() {
	w, d := n.run.w, n.m.Disk()
	for _, f := range n.savedIndexes() {
		if w.Chance(1, 2) {
			continue
		}
		index := contents(d, f)
		earlier := n.run.seenIndexes
		n.run.seenIndexes = append(earlier, index)

		var how string
		switch choice := w.Choose(6); {
		case choice == 0:
			how, index = "deleted", nil
		case choice == 1 && len(index) > 0:
			how, index = "damaged", slices.Clone(index)
			index[w.Choose(len(index))] ^= 1 << w.Choose(8)
		case choice == 2 && len(earlier) > 0: // an older one, or that of another log or replica
			how, index = "exchanged", pick(w, earlier...)
		default:
			how, index = "given a wrong entry", withWrongEntry(w, index)
		}
		if w.Logging() {
			w.Notef(sim.FaultLine, "%s: %s is %s", n.name, f.path, how)
		}

		// A full disk may refuse the write, which damages the index in yet another way.
		if index == nil {
			_ = d.Remove(d.Root(), f.path)
		} else if d.Truncate(f.ino, 0) == nil && d.WriteAt(f.ino, index, 0) == nil {
			_ = d.Sync(f.ino)
		}
	}
}

func (n *node) savedIndexes() []diskFile {
	return slices.DeleteFunc(filesUnder(n.m.Disk(), "data/topics"), func(f diskFile) bool {
		return path.Base(f.path) != segment.ActiveIndexFile
	})
}

// withWrongEntry returns an index that is well formed and has the right last frame, but divides the
// earlier records into different frames. The index of another replica can look like this.
func withWrongEntry(w *sim.World, encoded []byte) []byte {
	x, err := segment.ParseIndex(encoded)
	if err != nil || x.End-x.Base < 3 || x.LastAt < 2 {
		return encoded
	}
	x.Entries = append(x.Entries[:1], segment.IndexEntry{
		Offset: x.Base + 1 + int64(w.Choose(int(x.End-x.Base-2))),
		At:     1 + int64(w.Choose(int(x.LastAt-1))),
	})
	return segment.AppendIndex(nil, x)
}
