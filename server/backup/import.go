package backup

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"net/url"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/dustin/go-humanize"

	"narad/internal/textfile"
	"narad/server/backup/messagefile"
	"narad/server/declare/terms"
)

// Import describes an import of a file of messages.
type Import struct {
	Topic string
	// Path names the file. If it is empty, Stream is read instead.
	Path   string
	Stream io.Reader
	// Rejected, unless it is empty, is the file to which the messages are appended that the topic
	// does not accept. Otherwise such a message fails the check.
	Rejected string
	// Force accepts an export that is not whole.
	Force bool
	// CopyToChildren gives the children copies even of messages that have been in the topic before.
	CopyToChildren bool
	// OpenPosition opens or creates the file of a name, in which a run leaves its progress for the
	// next.
	OpenPosition func(name string) (*os.File, error)
}

// ErrRejectedIsInput reports that [Import.Rejected] is the file to import.
var ErrRejectedIsInput = errors.New("--rejected must be another file than the input")

// Importer is an import whose file has passed the checks. It is not safe for concurrent use.
type Importer struct {
	Import
	*Cluster
	target  *Target
	input   *importInput
	checked checkedFile
}

// checkedFile describes the input, once all of it has passed the checks.
type checkedFile struct {
	bytes, messages int64
	sum             []byte
	rejected        int64 // of the messages
}

// CheckImport reads a whole file, so that no line stops the import halfway. It stores nothing. The
// caller must close the result.
func (c *Cluster) CheckImport(ctx context.Context, i Import) (_ *Importer, err error) {
	m := &Importer{Import: i, Cluster: c}
	if m.target, err = c.OpenTarget(ctx, i.Topic); err != nil {
		return nil, err
	}
	if m.target.FanoutDelayMs > 0 && !m.target.isAdmin {
		return nil, fmt.Errorf("%s is a delay child, into which only an admin can import", i.Topic)
	}
	m.target.copiesAll = i.CopyToChildren
	if m.input, err = m.openInput(); err != nil {
		return nil, err
	}
	if isSameFile(m.input.file, i.Rejected) {
		m.Close()
		return nil, ErrRejectedIsInput
	}
	m.checked, err = m.check(ctx, m.input)
	if errors.Is(err, messagefile.ErrNotWhole) {
		err = fmt.Errorf("%w; --force imports what it has", err)
	}
	if err != nil {
		m.Close()
		return nil, fmt.Errorf("nothing was imported: %w", err)
	}
	return m, nil
}

// Close closes the input.
func (m *Importer) Close() { m.input.close() }

// Accepted returns how many of the file's messages the topic accepts.
func (m *Importer) Accepted() int64 { return m.checked.messages - m.checked.rejected }

// CheckRoom returns an error if the file may not fit below the topic's size limit. A line
// is a little larger than its stored message, so this errs on the safe side. What the topic stores
// now is ignored, because a dry run often precedes the replacement of that topic.
func (m *Importer) CheckRoom() error {
	t, fileBytes := m.target, m.checked.bytes
	if t.MaxSizeBytes == 0 || fileBytes < t.MaxSizeBytes {
		return nil
	}
	return fmt.Errorf("the file has %s, but %s has room for only %s: "+
		"raise its --max-size, also in your topic file",
		humanize.IBytes(uint64(fileBytes)), t.Name, terms.Size(t.MaxSizeBytes))
}

func isSameFile(f *os.File, path string) bool {
	opened, err := f.Stat()
	named, namedErr := os.Stat(path)
	return err == nil && namedErr == nil && os.SameFile(opened, named)
}

// importInput is an input that can be read twice.
type importInput struct {
	first io.Reader // for the first pass
	file  *os.File  // has all that first has returned
	size  int64     // -1 if it is not known yet
	close func()
}

// openInput opens the input. The first pass copies a stream to a temporary file, so that an endless
// one ends at its first bad line and does not fill the disk.
func (m *Importer) openInput() (*importInput, error) {
	stream, closeStream := m.Stream, func() {}
	if m.Path != "" {
		f, err := os.Open(m.Path)
		if err != nil {
			return nil, err
		}
		stream, closeStream = f, func() { f.Close() }
		if info, err := f.Stat(); err == nil && info.Mode().IsRegular() {
			return &importInput{io.LimitReader(f, info.Size()), f, info.Size(), closeStream}, nil
		}
	}
	spool, err := newSpoolFile("")
	if err != nil {
		closeStream()
		return nil, err
	}
	return &importInput{io.TeeReader(stream, spool), spool.File, -1, func() {
		closeStream()
		spool.Close()
	}}, nil
}

// check reads the whole input, so that no line stops the import halfway.
func (m *Importer) check(ctx context.Context, input *importInput) (checked checkedFile, err error) {
	progress := m.newProgress(true)
	defer progress.Clear()

	sum := sha256.New()
	r := m.newReader(io.TeeReader(input.first, sum))
	screen := newLineScreen(m.target)
	var firstRejected error
	for {
		line, err := r.Next()
		if err == io.EOF {
			break
		} else if err != nil {
			return checked, fmt.Errorf("%s: %w", m.inputName(), err)
		}
		if err := screen.check(ctx, line); err != nil {
			if m.Rejected == "" {
				return checked, fmt.Errorf("line %d: %w; or set such lines aside with --rejected FILE", r.Number(), err)
			}
			if checked.rejected++; checked.rejected == 1 {
				firstRejected = fmt.Errorf("line %d: %w", r.Number(), err)
			}
		}
		checked.messages++
		if input.size > 0 {
			progress.Set(r.Bytes(), input.size)
		}
	}
	progress.Clear()
	if checked.bytes, err = input.file.Seek(0, io.SeekCurrent); err != nil {
		return checked, err
	}
	if checked.bytes == 0 { // what an export leaves in a pipe if it fails at once
		return checked, errors.New("the input is empty")
	}
	if screen.losses.copies > 0 && !m.target.isAdmin {
		return checked, fmt.Errorf("the children of %s have had these messages, and only an "+
			"admin can import them without copies; --copy-to-children has the children run them again",
			m.target.Name)
	}
	m.target.NoteLosses(screen.losses)
	if firstRejected != nil {
		m.note("%d messages are for %s; the first is %v", checked.rejected, m.Rejected, firstRejected)
	}
	checked.sum = sum.Sum(nil)
	return checked, nil
}

func (m *Importer) inputName() string {
	if m.Path == "" {
		return textfile.Stdin
	}
	return m.Path
}

func (m *Importer) newReader(in io.Reader) *messagefile.Reader {
	r := messagefile.NewReader(in)
	r.AllowPartial = m.Force
	return r
}

// Run stores the lines that no earlier run has stored, and returns their number.
func (m *Importer) Run(ctx context.Context) (imported int, _ error) {
	checked := m.checked
	input := io.NewSectionReader(m.input.file, 0, checked.bytes) // without lines appended since
	position := m.openPosition(checked.sum)
	defer position.close()
	earlier := position.stored
	if earlier > 0 {
		m.note("continuing after the %d messages that an earlier run has imported", earlier)
	}
	progress := m.newProgress(false)
	defer progress.Clear()

	r, screen := m.newReader(input), newLineScreen(m.target)
	for range earlier {
		line, err := r.Next()
		if err != nil {
			return 0, err
		}
		if checked.rejected > 0 {
			_ = screen.check(ctx, line) // so that it knows the keys that have had a line set aside
		}
	}
	var lastBatch int
	rest := readLines(r, checked.messages-earlier)
	err := InBatches(rest, func(lines []*messagefile.Line) error {
		lastBatch = len(lines)
		accepted, rejected := lines, []*messagefile.Line(nil)
		if checked.rejected > 0 {
			accepted, rejected = screen.split(ctx, lines)
		}
		if err := m.target.Store(ctx, accepted); err != nil {
			return err
		}
		if err := m.setAside(rejected); err != nil {
			return err
		}
		imported += len(accepted)
		position.advance(len(lines))
		progress.Set(position.stored, checked.messages)
		return nil
	})
	if err != nil {
		return imported, fmt.Errorf("stopped after %d of %d messages; %s: %w",
			position.stored, checked.messages, NextRunText(position.err, lastBatch), err)
	}
	position.remove()
	return imported, nil
}

// lineScreen checks the lines of a file in order.
type lineScreen struct {
	target *Target
	losses Losses
	// stoppedKeys have had a line rejected. An ordered topic must not run their later jobs.
	stoppedKeys map[string]bool
}

func newLineScreen(t *Target) *lineScreen {
	return &lineScreen{target: t, stoppedKeys: map[string]bool{}}
}

func (s *lineScreen) check(ctx context.Context, line *messagefile.Line) error {
	err := s.target.Check(ctx, line, &s.losses)
	if !s.target.Ordered {
		return err
	}
	key := string(s.target.outgoing(line).Key)
	if err == nil && s.stoppedKeys[key] {
		return errors.New("an earlier message of its key is rejected")
	}
	if err != nil {
		s.stoppedKeys[key] = true
	}
	return err
}

// split checks each of the lines. An interrupt must not make one of them fail.
func (s *lineScreen) split(ctx context.Context, lines []*messagefile.Line) (accepted, rejected []*messagefile.Line) {
	ctx = context.WithoutCancel(ctx)
	for _, line := range lines {
		if s.check(ctx, line) == nil {
			accepted = append(accepted, line)
		} else {
			rejected = append(rejected, line)
		}
	}
	return accepted, rejected
}

// setAside durably appends lines to the file of --rejected.
func (m *Importer) setAside(lines []*messagefile.Line) error {
	if len(lines) == 0 {
		return nil
	}
	var rejected bytes.Buffer
	for _, line := range lines {
		if err := line.WriteLine(&rejected); err != nil {
			return err
		}
	}
	f, err := os.OpenFile(m.Rejected, os.O_RDWR|os.O_APPEND|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	if err = endLine(f); err == nil {
		_, err = rejected.WriteTo(f)
	}
	return errors.Join(err, f.Sync(), f.Close(), syncDirectory(filepath.Dir(m.Rejected)))
}

// endLine ends the last line of a file, if an editor or a crash has not. Another line would
// otherwise join it, and neither could be read.
func endLine(f *os.File) error {
	info, err := f.Stat()
	if err != nil || info.Size() == 0 {
		return err
	}
	last := make([]byte, 1)
	if _, err = f.ReadAt(last, info.Size()-1); err == nil && last[0] != '\n' {
		_, err = f.WriteString("\n")
	}
	return err
}

// importPosition is how many messages of one file have been stored in one incarnation of a topic.
// Losing it only causes repeats, so it is never synced, and its errors stop nothing.
type importPosition struct {
	stored int64
	file   *os.File
	err    error
}

func (m *Importer) openPosition(fileSum []byte) *importPosition {
	p := &importPosition{}
	name := fmt.Sprintf("importing-%s-%x", url.PathEscape(m.target.ID), fileSum)
	if p.file, p.err = m.OpenPosition(name); p.err != nil {
		return p
	}
	if text, err := io.ReadAll(io.LimitReader(p.file, 32)); err == nil {
		stored, _ := strconv.ParseUint(strings.TrimSpace(string(text)), 10, 63)
		p.stored = int64(stored)
	}
	return p
}

func (p *importPosition) advance(messages int) {
	p.stored += int64(messages)
	if p.err == nil {
		_, p.err = p.file.WriteAt(fmt.Appendf(nil, "%d\n", p.stored), 0) // it never gets shorter
	}
}

func (p *importPosition) close() {
	if p.file != nil {
		p.file.Close()
	}
}

// remove forgets an import that has finished, so that a user can load the same file again.
func (p *importPosition) remove() {
	if p.file != nil {
		p.close()
		_ = os.Remove(p.file.Name())
	}
}
