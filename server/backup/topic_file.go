package backup

import (
	"bufio"
	"errors"
	"io"
	"os"
	"time"

	"narad/server/backup/messagefile"
)

// errWritten reports that a stream has got lines that would have to be taken back.
var errWritten = errors.New("the output cannot be rewound")

// topicFile is the export of a topic while it is being written. It holds a descriptor and a buffer
// only between a write and the next close, since there may be thousands. It is not safe for
// concurrent use.
type topicFile struct {
	path   string    // empty for a stream
	stream io.Writer // nil for a file

	file   *os.File
	buffer *bufio.Writer

	filePosition
	start, kept filePosition // after the header, and at the last keep
}

type filePosition struct {
	lines *messagefile.Writer
	size  int64
}

// begin writes the header.
func (f *topicFile) begin(topic string, began time.Time) (err error) {
	if f.lines, err = messagefile.NewWriter(f, topic, began); err != nil {
		return err
	}
	f.keep()
	f.start = f.kept
	return f.close()
}

// Write is for f.lines.
func (f *topicFile) Write(p []byte) (n int, err error) {
	if f.buffer == nil {
		out := f.stream
		if out == nil {
			if f.file, err = os.OpenFile(f.path, os.O_WRONLY|os.O_APPEND, 0); err != nil {
				return 0, err
			}
			out = f.file
		}
		f.buffer = bufio.NewWriterSize(out, 64<<10)
	}
	f.size += int64(len(p))
	return f.buffer.Write(p)
}

// close writes the buffer out. Further lines may follow.
func (f *topicFile) close() (err error) {
	if f.buffer != nil {
		err = f.buffer.Flush()
	}
	if f.file != nil {
		err = errors.Join(err, f.file.Close())
	}
	f.file, f.buffer = nil, nil
	return err
}

// keep protects the lines so far from an undo.
func (f *topicFile) keep() { f.kept = filePosition{f.lines.Clone(), f.size} }

// undo removes the lines since the last keep. It returns errWritten for those of a stream.
func (f *topicFile) undo() error {
	switch {
	case f.size == f.kept.size:
		return nil
	case f.stream != nil:
		return errWritten
	}
	f.lines, f.size = f.kept.lines.Clone(), f.kept.size
	return errors.Join(f.close(), os.Truncate(f.path, f.size))
}

// empty is like undo for all lines.
func (f *topicFile) empty() error {
	f.kept = f.start
	return f.undo()
}

// end writes the trailer, and makes a file durable.
func (f *topicFile) end(omissions []string) error {
	err := f.lines.End(omissions)
	if err == nil && f.file != nil {
		err = errors.Join(f.buffer.Flush(), f.file.Sync())
	}
	return errors.Join(err, f.close())
}
