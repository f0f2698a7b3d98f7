package wal

import (
	"errors"

	"narad/env/vfs"
)

// A write that fails for lack of space, on the disk or in a quota, is not a failure of the disk.
// The log undoes the write, refuses the appends, and goes on when there is room.
//
// This is safe. All earlier bytes of the file had been synced. The log cuts off the bytes of the
// failed write; if a power loss brings some of them back, they are an unfinished write. The next
// write begins at the same place and so overwrites every page that the failed one touched: nothing
// depends on the fate of those pages.
//
// A failed sync is different, whatever its reason: it latches the log.

// lacksSpace reports whether the log can go on after err.
func lacksSpace(err error) bool {
	var ofSync *syncError
	return vfs.IsNoSpace(err) && !errors.As(err, &ofSync)
}

// refuse fails b, whose records below next are durable, and the appends staged behind it. The log
// latches, with one exception: only space was missing, and the write is undone or can be undone
// later.
func (l *Log) refuse(b *batch, next uint64, err error, events ...Event) {
	if lacksSpace(err) {
		l.tail.torn = true
		if merr := l.mendTail(); merr == nil || lacksSpace(merr) {
			for _, event := range events {
				l.event(event)
			}
			l.withdraw(b, next, err)
			return
		}
	}
	l.latch(b, err, events...)
}

// mendTail cuts off the bytes that a write without space has left. Until that succeeds the log
// writes nothing.
func (l *Log) mendTail() (err error) {
	if !l.tail.torn {
		return nil
	}
	if l.tail.seg.prepared { // only zeros may follow its frames
		err = l.trimDurably()
	} else {
		err = l.trim()
	}
	l.tail.torn = err != nil
	return err
}
