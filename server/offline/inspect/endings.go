package inspect

import (
	"errors"
	"fmt"

	"narad/engine/ending"
	"narad/env/vfs"
	"narad/internal/statefile"
)

func (x *inspector) endingsFile(d vfs.Dir, n *Node) {
	s, err := ending.Read(d, 0)
	if errors.Is(err, statefile.ErrDamaged) {
		n.Summary = "damaged endings"
		x.damage(n, 0, n.Size, "endings", err.Error(),
			"A search calls the jobs that have been settled so far unknown.", adviceNone)
		return
	}
	if err != nil {
		x.unread(n, err)
		return
	}
	count := map[ending.Kind]int64{}
	for r := range s.Ranges() {
		count[r.Kind] += r.To - r.From
	}
	n.Summary = fmt.Sprintf("%d dead, %d deleted", count[ending.Dead], count[ending.Deleted])
}
