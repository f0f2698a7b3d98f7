package backup

import (
	"bufio"
	"context"
	"encoding/binary"
	"hash/maphash"
	"io"
	"os"
	"path/filepath"
	"slices"
	"time"

	"narad/client"
	"narad/server/backup/messagefile"
)

// One page of a list can have a key's first job, a worker can then finish the first and the second,
// and the next page has the third. An import would run the first and the third, which skips a job
// (B4). So an ordered topic is listed twice, and the second list finds each key's first job that is
// still open. All later jobs of the key were open throughout the first list, which therefore has
// them without a gap. The earlier ones have finished, and are left out.
//
// A further pass could leave a gap again. So there is none, and the round reads all that the topic
// has stored since.

// writeInOrder writes the open messages below t's ends.
func (s *snapshot) writeInOrder(ctx context.Context, t *source, keep selector) error {
	dir := ""
	if t.file.path != "" {
		dir = filepath.Dir(t.file.path)
	}
	spool, err := newSpoolFile(dir)
	if err != nil {
		return err
	}
	defer spool.Close()

	// Keys are kept as hashes, to bound the memory. A collision could only keep a finished job.
	seed := maphash.MakeSeed()
	buffered := bufio.NewWriter(spool)
	err = s.listOpen(ctx, t.topic, nil, true, func(m *client.OpenMessage, listedAt time.Time) error {
		if !keep(m) {
			return nil
		}
		encoded, err := s.encode(m, listedAt)
		if err != nil {
			return err
		}
		head := spooledLine{maphash.Bytes(seed, m.Message.Key), m.Message.Offset, int64(len(encoded))}
		if err := binary.Write(buffered, binary.BigEndian, head); err != nil {
			return err
		}
		_, err = buffered.Write(encoded)
		return err
	})
	if err != nil {
		return err
	}
	if err := buffered.Flush(); err != nil {
		return err
	}

	firstOpen := map[uint64]int64{}
	err = s.listOpen(ctx, t.topic, nil, false, func(m *client.OpenMessage, _ time.Time) error {
		key := maphash.Bytes(seed, m.Message.Key)
		if first, found := firstOpen[key]; !found || m.Message.Offset < first {
			firstOpen[key] = m.Message.Offset
		}
		return nil
	})
	if err != nil {
		return err
	}
	isIncomplete := s.isIncomplete() // such a list does not show that a job has finished
	return copySpooled(t.file.lines, spool.File, func(l spooledLine) bool {
		first, isOpen := firstOpen[l.Key]
		return isIncomplete || isOpen && l.Offset >= first
	})
}

// spooledLine precedes each line in the temporary file of writeInOrder.
type spooledLine struct {
	Key           uint64
	Offset, Bytes int64
}

// copySpooled adds the lines of a temporary file to w, if keep selects them.
func copySpooled(w *messagefile.Writer, spool *os.File, keep func(spooledLine) bool) error {
	if _, err := spool.Seek(0, io.SeekStart); err != nil {
		return err
	}
	in := bufio.NewReader(spool)
	var line []byte
	for {
		var head spooledLine
		if err := binary.Read(in, binary.BigEndian, &head); err == io.EOF {
			return nil
		} else if err != nil {
			return err
		}
		line = slices.Grow(line[:0], int(head.Bytes))[:head.Bytes]
		if _, err := io.ReadFull(in, line); err != nil {
			return err
		}
		if keep(head) {
			if err := w.Add(line); err != nil {
				return err
			}
		}
	}
}
