package main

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
	"time"

	"github.com/spf13/cobra"

	"narad/client"
	"narad/internal/textfile"
	"narad/server/backup/messagefile"
	"narad/server/declare/terms"
)

const importLong = `Produce the messages of a file, with their keys, IDs, headers, attributes and due times. The file
comes from "narad message export", or from any program that writes a line such as {"payload":"text"}
for each message. The whole file is checked first, so a bad line or an export that was cut off
stores nothing. Input from a pipe is copied to a temporary file for that.

A topic's children get no copies of the messages of its own export, since they have had them. Dead
letters keep their origins, so a redrive returns them. Both need an admin.

Each message is stored at least once, in the order of the file. After an interruption, import the same
file again. That continues where it stopped, and repeats at most one batch. A new export is another
file, and an import that has finished is not remembered. See docs/reference/message-files.md.`

// importer is one run of "message import".
type importer struct {
	*app
	file           string
	rejectedFile   string
	dryRun, force  bool
	copyToChildren bool
	wait           time.Duration

	target *produceTarget
}

// checkedFile describes the input, once all of it has passed the checks.
type checkedFile struct {
	bytes, messages int64
	sum             []byte
	rejected        int64 // of the messages
}

func (a *app) messageImportCommand() *cobra.Command {
	m := &importer{app: a}
	cmd := &cobra.Command{
		Use:   "import TOPIC",
		Short: "Produce the messages of a file",
		Long:  importLong,
		Args:  args(1, 1, "the name of one topic"),
		RunE: func(cmd *cobra.Command, names []string) error {
			if m.file == "-" && isTerminal(a.stdin) {
				return usagef("specify --file, or pipe the messages in")
			}
			return m.run(cmd.Context(), names[0])
		},
	}
	f := cmd.Flags()
	f.StringVarP(&m.file, "file", "f", "-", "the `file` to read, or - for standard input")
	f.BoolVar(&m.dryRun, "dry-run", false, "only check the file")
	f.BoolVar(&m.force, "force", false, "accept an export that is incomplete, or was cut off or edited")
	f.BoolVar(&m.copyToChildren, "copy-to-children", false,
		"give the topic's children copies even of the messages that have been in it before")
	f.StringVar(&m.rejectedFile, "rejected", "",
		"append the messages that the topic does not accept to this `file`, and import the others")
	durationVar(f, &m.wait, "wait", defaultOutageWait, "how long to wait for a node that is down, or a full topic")
	return cmd
}

func (m *importer) run(ctx context.Context, topic string) (err error) {
	if m.target, err = m.openTarget(ctx, topic, m.wait); err != nil {
		return err
	}
	if m.target.FanoutDelayMs > 0 && !m.target.isAdmin {
		return fmt.Errorf("%s is a delay child, into which only an admin can import", topic)
	}
	m.target.copiesAll = m.copyToChildren
	input, err := m.openInput()
	if err != nil {
		return err
	}
	defer input.close()
	if isSameFile(input.file, m.rejectedFile) {
		return usagef("--rejected must be another file than the input")
	}
	checked, err := m.check(ctx, input)
	if errors.Is(err, messagefile.ErrNotWhole) {
		err = fmt.Errorf("%w; --force imports what it has", err)
	}
	if err != nil {
		return fmt.Errorf("nothing was imported: %w", err)
	}
	if err := checkRoom(m.target.Topic, checked.bytes); err != nil {
		if m.dryRun {
			return err
		}
		m.note("%v", err) // workers may make room
	}
	if m.dryRun {
		return m.print("would import %d messages to %s\n", checked.messages-checked.rejected, topic)
	}

	ctx, stop := untilInterrupt(ctx)
	defer stop()
	// Lines that were appended since the check are left out.
	return m.produce(ctx, io.NewSectionReader(input.file, 0, checked.bytes), checked)
}

// checkRoom returns an error if a file of that size may not fit below a topic's size limit. A line
// is a little larger than its stored message, so this errs on the safe side. What the topic stores
// now is ignored, because a dry run often precedes the replacement of that topic.
func checkRoom(t client.Topic, fileBytes int64) error {
	if t.MaxSizeBytes == 0 || fileBytes < t.MaxSizeBytes {
		return nil
	}
	return fmt.Errorf("the file has %s, but %s has room for only %s: "+
		"raise its --max-size, also in your topic file",
		sizeText(fileBytes), t.Name, terms.Size(t.MaxSizeBytes))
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
func (m *importer) openInput() (*importInput, error) {
	stream, closeStream := m.stdin, func() {}
	if m.file != "-" {
		f, err := os.Open(m.file)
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
func (m *importer) check(ctx context.Context, input *importInput) (checked checkedFile, err error) {
	progress := newProgress(m.stderr)
	progress.bytes = true
	defer progress.clear()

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
			if m.rejectedFile == "" {
				return checked, fmt.Errorf("line %d: %w; or set such lines aside with --rejected FILE", r.Number(), err)
			}
			if checked.rejected++; checked.rejected == 1 {
				firstRejected = fmt.Errorf("line %d: %w", r.Number(), err)
			}
		}
		checked.messages++
		if input.size > 0 {
			progress.set(r.Bytes(), input.size)
		}
	}
	progress.clear()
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
	m.noteLosses(m.target, screen.losses)
	if firstRejected != nil {
		m.note("%d messages are for %s; the first is %v", checked.rejected, m.rejectedFile, firstRejected)
	}
	checked.sum = sum.Sum(nil)
	return checked, nil
}

func (m *importer) inputName() string {
	if m.file == "-" {
		return textfile.Stdin
	}
	return m.file
}

func (m *importer) newReader(in io.Reader) *messagefile.Reader {
	r := messagefile.NewReader(in)
	r.AllowPartial = m.force
	return r
}

// produce stores the lines that no earlier run has stored.
func (m *importer) produce(ctx context.Context, input io.Reader, checked checkedFile) error {
	position := m.openPosition(checked.sum)
	defer position.close()
	earlier := position.stored
	if earlier > 0 {
		m.note("continuing after the %d messages that an earlier run has imported", earlier)
	}
	progress := newProgress(m.stderr)
	defer progress.clear()

	r, screen := m.newReader(input), newLineScreen(m.target)
	for range earlier {
		line, err := r.Next()
		if err != nil {
			return err
		}
		if checked.rejected > 0 {
			_ = screen.check(ctx, line) // so that it knows the keys that have had a line set aside
		}
	}
	var imported, lastBatch int
	rest := readLines(r, checked.messages-earlier)
	err := inBatches(rest, func(lines []*messagefile.Line) error {
		lastBatch = len(lines)
		accepted, rejected := lines, []*messagefile.Line(nil)
		if checked.rejected > 0 {
			accepted, rejected = screen.split(ctx, lines)
		}
		if err := m.storeBatch(ctx, m.target, m.wait, accepted, nil); err != nil {
			return err
		}
		if err := m.setAside(rejected); err != nil {
			return err
		}
		imported += len(accepted)
		position.advance(len(lines))
		progress.set(position.stored, checked.messages)
		return nil
	})
	if err != nil {
		return fmt.Errorf("stopped after %d of %d messages; %s: %w",
			position.stored, checked.messages, nextRunText(position.err, lastBatch), err)
	}
	progress.clear()
	position.remove()
	return m.print("imported %d messages to %s\n", imported, m.target.Name)
}

// lineScreen checks the lines of a file in order.
type lineScreen struct {
	target *produceTarget
	losses targetLosses
	// stoppedKeys have had a line rejected. An ordered topic must not run their later jobs.
	stoppedKeys map[string]bool
}

func newLineScreen(t *produceTarget) *lineScreen {
	return &lineScreen{target: t, stoppedKeys: map[string]bool{}}
}

func (s *lineScreen) check(ctx context.Context, line *messagefile.Line) error {
	err := s.target.check(ctx, line, &s.losses)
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
func (m *importer) setAside(lines []*messagefile.Line) error {
	if len(lines) == 0 {
		return nil
	}
	var rejected bytes.Buffer
	for _, line := range lines {
		if err := line.WriteLine(&rejected); err != nil {
			return err
		}
	}
	f, err := os.OpenFile(m.rejectedFile, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	_, err = rejected.WriteTo(f)
	return errors.Join(err, f.Sync(), f.Close(), syncDirectory(filepath.Dir(m.rejectedFile)))
}

// readLines returns the next count lines of a file that has been checked.
func readLines(r *messagefile.Reader, count int64) lineSource {
	return func(add func(*messagefile.Line, int64) error) error {
		for range count {
			before := r.Bytes()
			line, err := r.Next()
			if err == io.EOF {
				err = errors.New("the file has changed since it was checked")
			}
			if err == nil {
				err = add(line, r.Bytes()-before)
			}
			if err != nil {
				return err
			}
		}
		return nil
	}
}

// importPosition is how many messages of one file have been stored in one incarnation of a topic.
// Like a [salvageHistory], it is kept next to the user's contexts. Losing it only causes repeats,
// so it is never synced, and its errors stop nothing.
type importPosition struct {
	stored int64
	file   *os.File
	err    error
}

func (m *importer) openPosition(fileSum []byte) *importPosition {
	p := &importPosition{}
	name := fmt.Sprintf("importing-%s-%x", url.PathEscape(m.target.ID), fileSum)
	if p.file, p.err = openInConfigDir(name); p.err != nil {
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
