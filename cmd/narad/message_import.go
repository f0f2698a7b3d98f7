package main

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"net/url"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"narad/cmd/narad/messagefile"
)

const importLong = `Produce the messages of a file, with their keys, IDs, headers, attributes and due times. The file
comes from "narad message export", or from any program that writes a line such as {"payload":"text"}
for each message. The whole file is checked first, so a bad line or an export that was cut off
stores nothing. Input from a pipe is copied to a temporary file for that.

Each message is stored at least once, in the order of the file. After an interruption, import the same
file again. That continues where it stopped, and repeats at most one batch. A new export is another
file, and an import that has finished is not remembered. See docs/reference/message-files.md.`

// A batch ends at either limit. The bytes are those of the file, which has all of a message's
// fields.
const (
	importBatchMessages = 1000
	importBatchBytes    = 1 << 20
)

// importer is one run of "message import".
type importer struct {
	*app
	file          string
	dryRun, force bool
	wait          time.Duration

	target *produceTarget
}

// checkedFile describes the input, once all of it has passed the checks.
type checkedFile struct {
	bytes, messages int64
	sum             []byte
}

func (a *app) messageImportCommand() *cobra.Command {
	m := &importer{app: a}
	cmd := &cobra.Command{
		Use:   "import TOPIC",
		Short: "Produce the messages of a file",
		Long:  importLong,
		Args:  args(1, 1, "the name of one topic"),
		RunE: func(cmd *cobra.Command, names []string) error {
			if m.file == "" {
				return usagef("--file must not be empty")
			}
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
	durationVar(f, &m.wait, "wait", defaultOutageWait, "how long to wait for a node that is down")
	return cmd
}

func (m *importer) run(ctx context.Context, topic string) error {
	c, err := m.client()
	if err != nil {
		return err
	}
	err = m.retryOutage(ctx, m.wait, func() (err error) {
		m.target, err = openTarget(ctx, c, topic)
		return err
	})
	if err != nil {
		return err
	}
	if t := m.target; t.FanoutDelayMs > 0 {
		return errors.New(delayChildText(t.Name, t.Parent))
	}

	input, closeInput, err := m.openInput()
	if err != nil {
		return err
	}
	defer closeInput()
	checked, err := m.check(ctx, input)
	if errors.Is(err, messagefile.ErrNotWhole) {
		err = fmt.Errorf("%w; --force imports what it has", err)
	}
	if err != nil {
		return fmt.Errorf("nothing was imported: %w", err)
	}
	if m.dryRun {
		return m.print("would import %d messages to %s\n", checked.messages, topic)
	}

	ctx, stop := untilInterrupt(ctx)
	defer stop()
	// Lines that were appended since the check are left out.
	return m.produce(ctx, io.NewSectionReader(input, 0, checked.bytes), checked)
}

// openInput returns the input as a file that can be read twice.
func (m *importer) openInput() (_ *os.File, closeInput func(), _ error) {
	stream := m.stdin
	if m.file != "-" {
		f, err := os.Open(m.file)
		if err != nil {
			return nil, nil, err
		}
		if info, err := f.Stat(); err == nil && info.Mode().IsRegular() {
			return f, func() { f.Close() }, nil
		}
		defer f.Close()
		stream = f
	}
	spool, err := newSpoolFile("")
	if err != nil {
		return nil, nil, err
	}
	if _, err := io.Copy(spool, stream); err != nil {
		spool.Close()
		return nil, nil, fmt.Errorf("nothing was imported: %w", err)
	}
	return spool.File, spool.Close, nil
}

// check reads the whole input, so that no line stops the import halfway.
func (m *importer) check(ctx context.Context, input *os.File) (checked checkedFile, _ error) {
	info, err := input.Stat()
	if err != nil {
		return checked, err
	}
	// That is what an export leaves in a pipe if it fails at once.
	if checked.bytes = info.Size(); checked.bytes == 0 {
		return checked, errors.New("the input is empty")
	}
	progress := newProgress(m.stderr)
	progress.bytes = true
	defer progress.clear()

	sum := sha256.New()
	r := m.newReader(io.TeeReader(io.NewSectionReader(input, 0, checked.bytes), sum))
	var losses targetLosses
	for {
		line, err := r.Next()
		if err == io.EOF {
			break
		} else if err != nil {
			return checked, err
		}
		if err := m.target.check(ctx, line, &losses); err != nil {
			return checked, fmt.Errorf("line %d: %w", r.Number(), err)
		}
		checked.messages++
		progress.set(r.Bytes(), checked.bytes)
	}
	progress.clear()
	m.noteLosses(m.target, losses)
	checked.sum = sum.Sum(nil)
	return checked, nil
}

func (m *importer) newReader(in io.Reader) *messagefile.Reader {
	r := messagefile.NewReader(in)
	r.AllowPartial = m.force
	return r
}

// produce sends one batch at a time, which keeps the order of each key.
func (m *importer) produce(ctx context.Context, input io.Reader, checked checkedFile) error {
	position := m.openPosition(checked.sum)
	defer position.close()
	earlier := position.stored
	if earlier > 0 {
		m.note("continuing after the %d messages that an earlier run has imported", earlier)
	}
	progress := newProgress(m.stderr)
	defer progress.clear()

	r := m.newReader(input)
	for range earlier {
		if _, err := r.Next(); err != nil {
			return err
		}
	}
	for position.stored < checked.messages {
		lines, err := readBatch(r)
		if err == nil {
			err = m.retryOutage(ctx, m.wait, func() error { return m.target.produce(ctx, lines) })
		}
		if err != nil {
			return fmt.Errorf("stopped after %d of %d messages; %s: %w",
				position.stored, checked.messages, nextRunText(position.err, len(lines)), err)
		}
		position.advance(len(lines))
		progress.set(position.stored, checked.messages)
	}
	progress.clear()
	position.remove()
	return m.print("imported %d messages to %s\n", checked.messages-earlier, m.target.Name)
}

// readBatch returns at least one line, or an error.
func readBatch(r *messagefile.Reader) (lines []*messagefile.Line, _ error) {
	for end := r.Bytes() + importBatchBytes; len(lines) < importBatchMessages && r.Bytes() < end; {
		line, err := r.Next()
		switch {
		case err == io.EOF && len(lines) > 0:
			return lines, nil
		case err == io.EOF:
			return nil, errors.New("the file has changed since it was checked")
		case err != nil:
			return nil, err
		}
		lines = append(lines, line)
	}
	return lines, nil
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
	if text, err := io.ReadAll(p.file); err == nil {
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
