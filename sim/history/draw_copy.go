package history

import (
	"errors"
	"io"

	"github.com/anishathalye/porcupine"
)

// DrawCopy writes an HTML page with porcupine's picture of the calls on the last message that was
// delivered from an offset. It fails if there is none.
func (h *History) DrawCopy(w io.Writer, topic string, partition int, offset int64) error {
	c := newChecker(h)
	var found *storedCopy
	for _, m := range c.messages {
		for _, k := range m.copies {
			if d := k.first(); d.Topic == topic && d.Partition == partition && d.Offset == offset {
				found = k
			}
		}
	}
	if found == nil {
		return errors.New("history: nothing was delivered from that offset")
	}

	v := Violation{model: copyModel}
	for _, l := range found.leases {
		for _, st := range c.appendSteps(nil, l) {
			v.ops = append(v.ops, porcupine.Operation{
				Input: st, Call: int64(st.claim.from), Return: int64(st.latestEffect()),
			})
		}
	}
	return v.Draw(w)
}
