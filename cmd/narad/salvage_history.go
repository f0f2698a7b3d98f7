package main

import (
	"crypto/sha256"
	"fmt"
	"io"
	"net/url"
	"os"
	"path/filepath"
	"slices"

	"narad/server/offline/salvage"
)

// salvageHistory lists the messages that salvage has produced to one incarnation of a topic, so
// that a second run continues the first. It is a file of digests next to the user's contexts, since
// the salvaged directory must not change. Losing it only causes repeats, so it is never synced, and
// its errors stop nothing.
type salvageHistory struct {
	s       *salvager
	file    *os.File
	err     error
	earlier map[messageDigest]int // a WAL may have several messages that are alike in everything
	skipped int
	pending []byte // the digests of the batch
}

const digestSize = 16

type messageDigest [digestSize]byte

func (s *salvager) openHistory(topicID string) *salvageHistory {
	h := &salvageHistory{s: s, earlier: map[messageDigest]int{}}
	h.err = h.load("salvaged-" + url.PathEscape(topicID))
	return h
}

func (h *salvageHistory) load(name string) (err error) {
	if h.file, err = openInConfigDir(name); err != nil {
		return err
	}
	b, err := io.ReadAll(h.file)
	if err != nil {
		return err
	}
	whole := len(b) - len(b)%digestSize
	for digest := range slices.Chunk(b[:whole], digestSize) {
		h.earlier[messageDigest(digest)]++
	}
	_, err = h.file.Seek(int64(whole), io.SeekStart)
	return err
}

// digest is the same for all copies of a partition's record.
func (h *salvageHistory) digest(m salvage.Message) messageDigest {
	sum := sha256.New()
	if m.Offset < 0 {
		fmt.Fprintf(sum, "%q", filepath.Join(h.s.dir, m.Source))
	}
	fmt.Fprintf(sum, "%q %d %d %d %q %q", m.Topic, m.Partition, m.Offset, m.StoredMs, m.ID, m.Key)
	sum.Write(m.Payload)
	return messageDigest(sum.Sum(nil))
}

// skip reports whether an earlier run has produced m, and if so uses up that entry.
func (h *salvageHistory) skip(m salvage.Message) bool {
	digest := h.digest(m)
	if h.earlier[digest] == 0 {
		return false
	}
	h.earlier[digest]--
	h.skipped++
	return true
}

// add notes a message of the batch.
func (h *salvageHistory) add(m salvage.Message) {
	digest := h.digest(m)
	h.pending = append(h.pending, digest[:]...)
}

// commit records that the server has accepted the batch.
func (h *salvageHistory) commit() {
	if h.err == nil {
		_, h.err = h.file.Write(h.pending)
	}
	h.pending = h.pending[:0]
}

func (h *salvageHistory) close() {
	if h.skipped > 0 {
		h.s.note("left out %d messages that an earlier run has produced; to repeat them, remove %s",
			h.skipped, h.file.Name())
	}
	if h.err != nil {
		h.s.note("another run would repeat this one, which could not be recorded in NARAD_CONFIG_DIR: %v", h.err)
	}
	if h.file != nil {
		h.file.Close()
	}
}
