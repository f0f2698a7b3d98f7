package statefile

import (
	"errors"
	"io/fs"

	"narad/env/vfs"
)

// SlowAppendsName is the file in the ingress directory that holds a [SlowAppends]. It exists only
// once a delayed message has met a slow sync.
const SlowAppendsName = "slow-appends"

// SlowAppendsFile is the format of that file.
const SlowAppendsFile Kind = "NARADSLO"

// SlowAppends bounds the time between the timestamp in a delayed message's WAL record and the
// response to its producer.
type SlowAppends struct {
	LongestMs int64 `json:"longest_ms"`
	LastEndMs int64 `json:"last_end_ms"` // in Unix milliseconds
}

// Write replaces the file without a sync, which would be as slow as the append and postpone the
// response beyond what the file says. Unlike other state files it may therefore be old or damaged
// after a power loss. Calls must not overlap.
func (s SlowAppends) Write(dir vfs.Dir) error {
	b, err := SlowAppendsFile.Encode(s)
	if err != nil {
		return err
	}
	f, err := dir.Open(SlowAppendsName)
	if errors.Is(err, fs.ErrNotExist) {
		f, err = dir.Create(SlowAppendsName)
	}
	if err != nil {
		return err
	}
	_, writeErr := f.WriteAt(b, 0)
	truncateErr := f.Truncate(int64(len(b))) // the old contents may have been longer
	return errors.Join(writeErr, truncateErr, f.Close())
}
