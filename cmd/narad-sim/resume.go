package main

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strconv"
	"strings"

	"narad/internal/textfile"
	"narad/sim/campaign"
	"narad/sim/workload"
)

// journal is the --resume file: a header that identifies the campaign, then one passing seed per
// line.
type journal struct {
	file   *os.File
	passed map[uint64]bool // by earlier invocations
	err    error           // first write error
}

// openJournal reads or creates a campaign's journal. It rejects one written by a different binary,
// in which the same seed may produce a different run.
func openJournal(path string, c campaign.Campaign) (*journal, error) {
	head, err := journalHead(c)
	if err != nil {
		return nil, err
	}
	text, err := textfile.ReadBytes(path, maxRecordBytes)
	if errors.Is(err, fs.ErrNotExist) {
		text = []byte(head)
		err = os.WriteFile(path, text, 0o644)
	}
	if err != nil {
		return nil, err
	}

	seeds, ours := strings.CutPrefix(string(text), head)
	if !ours {
		return nil, fmt.Errorf("%s was written with a different binary, --profile, --twice or --allow; remove it to start over",
			path)
	}
	seeds = seeds[:strings.LastIndexByte(seeds, '\n')+1] // the last line may be torn
	j := &journal{passed: map[uint64]bool{}}
	for line := range strings.FieldsSeq(seeds) {
		seed, err := strconv.ParseUint(line, 10, 64)
		if err != nil {
			return nil, fmt.Errorf("%s: %q is not a seed", path, line)
		}
		j.passed[seed] = true
	}

	// Drop the torn line, or the next seed would be appended to it.
	if err := os.Truncate(path, int64(len(head)+len(seeds))); err != nil {
		return nil, err
	}
	j.file, err = os.OpenFile(path, os.O_WRONLY|os.O_APPEND, 0)
	return j, err
}

// journalHead returns the first line of a journal: everything that decides what a seed does.
func journalHead(c campaign.Campaign) (string, error) {
	build, err := binaryHash()
	return fmt.Sprintf("narad-sim %s profile=%s twice=%t allow=%v\n", build, c.Profile, c.Twice, c.Allow), err
}

// binaryHash identifies the running binary.
func binaryHash() (string, error) {
	self, err := os.Executable()
	if err != nil {
		return "", err
	}
	binary, err := os.ReadFile(self)
	return fmt.Sprintf("%.8x", sha256.Sum256(binary)), err
}

// record appends the seed if it passed. It is a no-op on a nil journal.
func (j *journal) record(r workload.Result) {
	passed := r.Err == nil && !r.Diverged && r.UnknownHistories == 0
	if j != nil && j.err == nil && passed {
		_, j.err = fmt.Fprintln(j.file, r.Seed)
	}
}

func (j *journal) close() {
	if err := errors.Join(j.err, j.file.Close()); err != nil {
		fmt.Fprintln(os.Stderr, "narad-sim: some seeds will run again:", err)
	}
}
