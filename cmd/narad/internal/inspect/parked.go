package inspect

import (
	"errors"
	"fmt"
	"io/fs"

	"narad/env/vfs"
	"narad/internal/record"
)

// A parked log has the format of the ingress log, with an additional header in front of each
// message. See [record.ParseParked].

// parkedDirectory inspects the parked logs. Each holds the messages of a partition that accepts
// none.
func (x *inspector) parkedDirectory(d vfs.Dir, n *Node, entries []vfs.Info) {
	n.Kind = KindIngressDir
	waiting := uint64(0)
	for _, e := range entries {
		c := x.child(n, e)
		if !e.Dir {
			x.stray(d, c)
			continue
		}
		x.sub(d, c, x.parkedLog)
		if c.Ingress != nil {
			waiting += c.Ingress.Waiting
		}
	}
	n.Summary = fmt.Sprintf("parked logs: %s for partitions that take none", plural(int64(waiting), "message", "messages"))
}

// parkedLog inspects one parked log in the same way as the ingress log.
func (x *inspector) parkedLog(d vfs.Dir, n *Node, entries []vfs.Info) {
	end := x.mark.WALNext
	x.mark.WALNext = 0
	for _, p := range x.mark.Parked {
		if p.Log == n.Name {
			x.mark.WALNext = p.Next
		}
	}
	x.parked = true
	x.ingressDirectory(d, n, entries)
	x.parked, x.mark.WALNext = false, end
	if n.Ingress.Waiting == 0 {
		n.Summary = "parked log: empty; the broker removes it"
		return
	}
	waiting := int64(n.Ingress.Waiting)
	n.Summary = "parked log: " + plural(waiting, "message", "messages")
	x.warn(n, -1, "parked", plural(waiting, "accepted message waits", "accepted messages wait")+
		" here, because the partition that the directory is named after took none",
		"None of them is lost. The broker delivers them, in order, once the partition takes messages: "+
			"repair that, as its own findings or the broker's log say.")
}

// parkedMissing reports parked logs that existed at the graceful stop and are missing now.
func (x *inspector) parkedMissing(ingress vfs.Dir, n *Node) {
	for _, p := range x.mark.Parked {
		if _, err := ingress.Stat(parkedName + "/" + p.Log); errors.Is(err, fs.ErrNotExist) {
			x.damage(n, -1, 0, "parked-missing", fmt.Sprintf("the parked log %s was there at the graceful stop and is missing", p.Log),
				"The messages in it are gone. The broker starts, and its partition takes no messages until the log is restored or the file clean is removed.", adviceLost)
		}
	}
}

// parse decodes the message in a frame of the current log.
func (x *inspector) parse(payload []byte) (record.Produce, error) {
	if x.parked {
		_, p, err := record.ParseParked(payload)
		return p, err
	}
	return record.ParseProduce(payload)
}

// detourDirectory counts the notes of reroutes. They are empty files.
func (x *inspector) detourDirectory(d vfs.Dir, n *Node, entries []vfs.Info) {
	notes := int64(0)
	for _, e := range entries {
		if e.Dir || e.Size > 0 {
			x.stray(d, x.child(n, e))
		} else {
			notes++
		}
	}
	n.Kind, n.Summary = KindIngressDir, plural(notes, "note of a reroute", "notes of reroutes")
}
