package group

import (
	"narad/env/vfs"
	"narad/internal/transport/wire"
	"narad/wal"
)

// ScanLog calls visit with the data of each entry that a restart would read from the WAL in dir,
// even if [Node.Start] would set that WAL aside. It modifies nothing. An entry may be uncommitted
// or overridden, and may come more than once. lost is a lower bound on the records it has skipped.
func ScanLog(dir vfs.Dir, visit func(data []byte)) (lost uint64, err error) {
	var malformed uint64
	lost, err = wal.Scan(dir, func(_ uint64, payload []byte) error {
		var r record
		switch err := wire.Decode(payload, &r); {
		case err != nil:
			malformed++
		case r.Kind == recordEntry && !isChange(r.Entry) && len(r.Entry.Data) > 0:
			visit(r.Entry.Data)
		}
		return nil
	})
	return lost + malformed, err
}
