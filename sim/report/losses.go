package report

import (
	"bytes"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize/english"

	"narad/committer"
	"narad/engine/event"
	"narad/env"
	"narad/env/vfs"
	"narad/sim"
	"narad/sim/disk"
)

// losses compares a disk before and after a power loss, file by file. Each result begins with the
// path of a file.
func losses(before, after *disk.Disk) (list []string) {
	old, left := contents(before), contents(after)
	for _, f := range old {
		i := slices.IndexFunc(left, func(g fileContent) bool { return g.path == f.path })
		if i < 0 {
			list = append(list, f.path+" is gone")
			continue
		}
		if text := f.changed(left[i]); text != "" {
			list = append(list, f.path+" "+text)
		}
	}
	for _, g := range left {
		if !slices.ContainsFunc(old, func(f fileContent) bool { return f.path == g.path }) {
			list = append(list, g.path+" is back")
		}
	}
	return list
}

// unsynced explains why a power loss could change a file by naming its last change and the missing
// sync. lost is an element of the result of losses.
func (r *Recording) unsynced(machine, lost string) string {
	path, what, _ := strings.Cut(lost, " ")
	path = "data/" + path
	synced, where := sim.OpSync, path
	changes := func(op sim.Op) bool { return op == sim.OpWrite || op == sim.OpResize }
	verb, object := "written", "the file"
	if strings.HasPrefix(what, "is ") { // gone or back: the cause is an operation on its name
		synced, where = sim.OpSyncDir, path[:strings.LastIndexByte(path, '/')]
		changes = func(op sim.Op) bool {
			return op == sim.OpCreate || op == sim.OpRename || op == sim.OpRemove
		}
		verb, object = "created, renamed or removed", "its directory"
	}
	for _, c := range slices.Backward(r.Disk) {
		switch {
		case c.Machine != machine:
		case c.Op == synced && c.Path == where && !c.Failed:
			return "" // a sync followed: the loss has another cause
		case c.Path == path && changes(c.Op):
			return fmt.Sprintf(" (last %s at %.6f by %s, with no completed sync of %s since)",
				verb, c.End.Sub(0).Seconds(), c.Who, object)
		}
	}
	return ""
}

// expected states the rule that the failed check enforces. All checks that ask the disk what a
// power loss could lose share one rule, whatever their invariant.
func (r *Recording) expected(f Focus) string {
	if r.asksDisk() {
		return "Data that the engine reports as durable survives an immediate power loss. " + f.Demand
	}
	return f.Demand
}

// missing describes the missing sync behind a failed durability check. It returns "" if that is
// unknown.
func (r *Recording) missing(f Focus) string {
	if f.Invariant == "INV-08" || f.Invariant == "INV-09" {
		return r.unwritten(f)
	}
	if !r.asksDisk() {
		return ""
	}
	// What is at risk is the file's content, or a name on its path.
	file := strings.TrimPrefix(f.Files[0], "data/")
	why := r.unsynced(f.Node, file+" has")
	for why == "" && file != "." && file != "/" {
		if why = r.unsynced(f.Node, file+" is gone"); why == "" {
			file = path.Dir(file)
		}
	}
	if why == "" {
		return ""
	}
	return file + " was " + strings.Trim(why, " ()") + "."
}

// unwritten explains a lost ack: no window was written for the partition between the ack and the
// crash. It returns "" if one was.
func (r *Recording) unwritten(f Focus) string {
	if len(f.Offsets) != 1 {
		return ""
	}
	acked, order := env.Instant(0), 0
	for _, e := range r.Events {
		v, ok := e.Event.Event.(event.Acked)
		if ok && e.Node == f.Node && v.Key == f.Key && v.Offset == f.Offsets[0] {
			acked = e.At
			order = e.Order
		}
	}
	at := slices.IndexFunc(r.Crashes, func(c Crashed) bool {
		return c.Node == f.Node && c.Order > order
	})
	if order == 0 || at < 0 {
		return ""
	}
	crash := r.Crashes[at]
	for _, e := range r.Events {
		v, ok := e.Event.Event.(event.Consumer)
		if !ok || e.Node != f.Node || e.Order < order || e.Order > crash.Order {
			continue
		}
		if w, ok := v.Event.(committer.WindowWritten); ok && w.Key == f.Key {
			return ""
		}
	}
	return fmt.Sprintf("The ack of offset %d was accepted at %s, but no window was written for %s "+
		"before the crash at %s, %v later.",
		f.Offsets[0], clock(acked), part(f.Key), clock(crash.At),
		crash.At.Sub(acked).Round(time.Microsecond))
}

// fileContent is a file's path, size and leading bytes.
type fileContent struct {
	path string
	size int64
	head []byte // the first bytes, at most maxHead
}

// maxHead bounds how many bytes of a file are compared.
const maxHead = 4 << 20

// changed describes how g, the same file after a power loss, differs from f, or returns "".
func (f fileContent) changed(g fileContent) string {
	var parts []string
	if f.size != g.size {
		parts = append(parts, fmt.Sprintf("has %d bytes instead of %d", g.size, f.size))
	}
	both := min(len(f.head), len(g.head))
	sectors := 0
	for at := 0; at < both; at += vfs.SectorSize {
		end := min(at+vfs.SectorSize, both)
		if !bytes.Equal(f.head[at:end], g.head[at:end]) {
			sectors++
		}
	}
	if sectors > 0 {
		count := english.Plural(sectors, "sector", "")
		parts = append(parts, "has "+count+" with stale or missing contents")
	}
	return strings.Join(parts, " and ")
}

// contents lists a disk's files by path. The disk must not be modified concurrently.
func contents(d *disk.Disk) (list []fileContent) {
	root, err := disk.FS(d).OpenRoot("data", false)
	if err != nil {
		return nil
	}
	defer root.Close()
	walk(root, "", &list)
	return list
}

func walk(dir vfs.Dir, path string, list *[]fileContent) {
	infos, err := dir.List()
	if err != nil {
		return
	}
	for _, i := range infos {
		name := path + i.Name
		if i.Dir {
			if sub, err := dir.OpenDir(i.Name); err == nil {
				walk(sub, name+"/", list)
				sub.Close()
			}
			continue
		}
		f, err := dir.Open(i.Name)
		if err != nil {
			continue
		}
		size, _ := f.Size()
		head := make([]byte, min(size, maxHead))
		n, _ := f.ReadAt(head, 0)
		*list = append(*list, fileContent{name, size, head[:n]})
		f.Close()
	}
}
