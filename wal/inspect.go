package wal

import "errors"

// ClassifyTail classifies the end of the newest segment as [Open] would, for tools that inspect a
// log without opening it. rest holds the bytes after the last valid frame, starting at offset,
// where frame seq was expected. written is [Rest.Written].
//
// A nil error means that rest is a torn write, which Open would truncate. Otherwise the error says
// why truncating is unsafe. whole reports whether rest contains a valid frame. Unlike Open, it
// does not know the log's stamp, so a crafted payload can make a torn write look like corruption.
func ClassifyTail(rest []byte, offset int64, seq uint64, written int64) (whole bool, refuse error) {
	return classifyTail(rest, offset, seq, written, anyStamp)
}

// Refuses reports whether an error from [ClassifyTail] makes Open fail, unless the record is known
// to have been durable. For any other error, Open skips the corrupt range.
func Refuses(err error) bool { return errors.Is(err, errDisproved) || errors.Is(err, errUndecided) }

// ParseSegmentName returns the first sequence number of the named segment file. ok is false if name
// is not a segment's name.
func ParseSegmentName(name string) (first uint64, ok bool) { return parseSegmentName(name) }

// MaxUnsynced is the maximum size in bytes of a torn write at the end of a segment.
const MaxUnsynced = maxUnsynced
