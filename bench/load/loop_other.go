//go:build !linux

package load

import (
	"sync/atomic"
	"time"
)

// driveAll runs each session in a goroutine.
func driveAll(l *loop, hosts []string, all []session) error {
	conns, err := dialAll(hosts, len(all))
	if err != nil {
		return err
	}
	var live atomic.Int64 // sessions that have not ended
	live.Store(int64(len(all)))
	for i, s := range all {
		l.group.Go(func() {
			defer live.Add(-1)
			if err := drive(s, conns[i]); err != nil && !l.abandoned.Load() {
				l.fail(err)
			}
		})
	}
	l.group.Go(func() { // closing the connections unblocks sessions that are awaiting a response
		for !l.abandoned.Load() && live.Load() > 0 {
			time.Sleep(10 * time.Millisecond)
		}
		closeAll(conns)
	})
	return nil
}
