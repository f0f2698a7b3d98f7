package statefile

import (
	"errors"
	"fmt"
	"io/fs"
	"strconv"
	"strings"

	"narad/env/vfs"
)

// A binary cannot tell a frame or a file from a newer release from a corrupt one, and it repairs
// corruption by skipping or replacing data. Nor can it read every file before it starts. So one
// number covers the formats of all the files in a data directory, and is checked before any of
// them is touched.
//
// As with Pebble's marker files, the number is in the name of an empty file, "format-1". There are
// no contents that a flipped bit, an unreadable sector or a torn write could turn into another
// number. If there are several markers, the highest counts. A directory without one has format 1.

// Format is the newest format that this binary knows, and the one that it writes. Raise it with any
// change that the previous release would misread or take for damage.
const Format = 1

const formatPrefix = "format-"

// ErrNewerFormat reports a data directory that a newer release has written to.
var ErrNewerFormat = errors.New("a newer release of Narad has used this data directory")

// FormatName returns the name of the marker for a format.
func FormatName(format uint64) string { return formatPrefix + strconv.FormatUint(format, 10) }

// ParseFormatName returns the format that a marker stands for. ok is false for any other name.
func ParseFormatName(name string) (format uint64, ok bool) {
	format, err := strconv.ParseUint(strings.TrimPrefix(name, formatPrefix), 10, 64)
	return format, err == nil && name == FormatName(format)
}

// CheckFormat returns an error wrapping [ErrNewerFormat] if this binary must leave the data
// directory alone. It changes nothing, so call it before taking the lock, which creates a file.
func CheckFormat(root vfs.Dir) error {
	_, err := readFormat(root)
	return err
}

// readFormat returns the highest format that has a marker, or 0.
func readFormat(root vfs.Dir) (marked uint64, err error) {
	entries, err := root.List()
	if err != nil {
		return 0, err
	}
	for _, e := range entries {
		if format, ok := ParseFormatName(e.Name); ok {
			marked = max(marked, format)
		}
	}
	if marked > Format {
		return 0, fmt.Errorf("%w: it has format %d, and this binary knows formats up to %d; "+
			"nothing was changed: use the newer release, or restore a backup from before the upgrade",
			ErrNewerFormat, marked, Format)
	}
	return marked, nil
}

// MarkFormat repeats [CheckFormat], and then durably marks the data directory with [Format]. Call
// it while no other process can use the directory, before writing anything else.
func MarkFormat(root vfs.Dir) error {
	marked, err := readFormat(root)
	if err != nil {
		return err
	}
	if marked < Format {
		file, err := root.Create(FormatName(Format))
		if err == nil {
			err = file.Close()
		}
		if err != nil && !errors.Is(err, fs.ErrExist) {
			return err
		}
	}
	return root.Sync() // also for a marker whose creator crashed before this sync
}
