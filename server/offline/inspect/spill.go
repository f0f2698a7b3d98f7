package inspect

import (
	"errors"
	"fmt"
	"io/fs"

	"narad/env/vfs"
	"narad/internal/record"
)

// A spill log has the WAL's format, with an extra header before each message. See
// [record.ParseSpilled].

const effectSpillRefused = "The server starts, but the partition accepts no messages."

// spillDirectory inspects the spill logs. Each holds the messages of one unavailable partition.
func (x *inspector) spillDirectory(d vfs.Dir, n *Node, entries []vfs.Info) {
	n.Kind = KindIngressDir
	waiting := uint64(0)
	for _, e := range entries {
		c := x.child(n, e)
		if !e.Dir {
			x.orphan(d, c)
			continue
		}
		x.descend(d, c, x.spillLog)
		if c.Ingress != nil {
			waiting += c.Ingress.Waiting
		}
	}
	n.Summary = fmt.Sprintf("spill logs: %s for unavailable partitions",
		plural(int64(waiting), "message", "messages"))
}

// spillLog inspects one spill log in the same way as the WAL.
func (x *inspector) spillLog(d vfs.Dir, n *Node, entries []vfs.Info) {
	facts := walFacts{spill: true}
	for _, p := range x.mark.SpillLogs {
		if p.Log == n.Name {
			facts.cleanStart, facts.cleanNext = p.Start, p.Next
		}
	}
	x.walDirectory(d, n, entries, facts)

	if n.Ingress.Waiting == 0 {
		n.Summary = "spill log: empty; the server removes it"
		return
	}
	waiting := int64(n.Ingress.Waiting)
	n.Summary = "spill log: " + plural(waiting, "message", "messages")
	x.warn(n, -1, "parked", plural(waiting, "accepted message is", "accepted messages are")+
		" waiting here because the partition was unavailable",
		"Nothing is lost. The server delivers them in order once the partition recovers; "+
			"see its findings or the server log for how to repair it.")
}

// checkSpillLogs reports spill logs that existed at the last clean shutdown and are now missing.
func (x *inspector) checkSpillLogs(ingress vfs.Dir, n *Node) {
	for _, p := range x.mark.SpillLogs {
		if _, err := ingress.Stat(parkedName + "/" + p.Log); errors.Is(err, fs.ErrNotExist) {
			x.damage(n, -1, 0, "parked-missing",
				fmt.Sprintf("spill log %s existed at the last clean shutdown but is missing",
					p.Log),
				"Its messages are gone. "+effectSpillRefused, restoreOr(ForgetSpillLogs))
		}
	}
}

// parse decodes the message in a frame of the log.
func (f walFacts) parse(payload []byte) (record.Produce, error) {
	if f.spill {
		_, p, err := record.ParseSpilled(payload)
		return p, err
	}
	return record.ParseProduce(payload)
}

// rerouteDirectory counts the reroute markers, which are empty files.
func (x *inspector) rerouteDirectory(d vfs.Dir, n *Node, entries []vfs.Info) {
	markers := int64(0)
	for _, e := range entries {
		if e.Dir || e.Size > 0 {
			x.orphan(d, x.child(n, e))
		} else {
			markers++
		}
	}
	n.Kind = KindIngressDir
	n.Summary = plural(markers, "reroute marker", "reroute markers")
}
