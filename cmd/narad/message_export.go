package main

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/maphash"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"narad/client"
	"narad/cmd/narad/messagefile"
	"narad/env/vfs"
	"narad/server/declare/terms"
)

const exportLong = `Write a topic's open messages to a file, with one line of JSON for each. The topic stays in
service, and no message is leased. The file has every message that was accepted before the export
began and is still open when it ends. It may also have some that came or finished in between.

If that cannot be made sure of, because a node is down or a record is corrupt, the command exits
with status 1 and says why. It then leaves FILE as it was, and writes what it could read to
FILE.incomplete. See docs/operations/backup.md.`

// defaultOutageWait is how long an export or an import waits for a node to restart.
const defaultOutageWait = time.Minute

// outagePoll is the pause between two attempts during an outage.
const outagePoll = 500 * time.Millisecond

// An export pauses after each page for as long as that has taken, up to maxPagePause. It could
// otherwise take half of a small server away from the workers.
const maxPagePause = 200 * time.Millisecond

// exporter is one run of "message export".
type exporter struct {
	*app
	filter filterFlags
	output string
	wait   time.Duration

	client        *client.Client
	topic         string
	isFiltered    bool
	hasParentJobs bool     // the file has the jobs that are still in the topic's parent
	omissions     []string // why the export may lack messages
}

func (a *app) messageExportCommand() *cobra.Command {
	e := &exporter{app: a}
	cmd := &cobra.Command{
		Use:   "export TOPIC",
		Short: "Write the messages that have not finished to a file",
		Long:  exportLong,
		Args:  args(1, 1, "the name of one topic"),
		RunE: func(cmd *cobra.Command, names []string) (err error) {
			if e.isFiltered, err = e.filter.parse(cmd); err != nil {
				return err
			}
			if e.output == "" {
				return usagef("--output must not be empty")
			}
			if e.client, err = a.client(); err != nil {
				return err
			}
			e.topic = names[0]
			ctx, stop := untilInterrupt(cmd.Context())
			defer stop()
			return e.run(ctx)
		},
	}
	e.filter.add(cmd)
	cmd.Flags().StringVarP(&e.output, "output", "o", "-", "the `file` to write, or - for standard output")
	durationVar(cmd.Flags(), &e.wait, "wait", defaultOutageWait, "how long to wait for a node that is down")
	return cmd
}

func (e *exporter) run(ctx context.Context) error {
	if e.output == "-" || e.output == "/dev/stdout" { // the shell may have opened a file for it
		return e.writeStream(ctx, e.stdout)
	}
	// A rename would replace a pipe or a device, instead of writing to it.
	if info, err := os.Stat(e.output); err == nil && !info.Mode().IsRegular() {
		f, err := os.OpenFile(e.output, os.O_WRONLY, 0)
		if err != nil {
			return err
		}
		return errors.Join(e.writeStream(ctx, f), f.Close())
	}
	return e.writeFile(ctx)
}

func (e *exporter) writeStream(ctx context.Context, out io.Writer) error {
	count, err := e.write(ctx, out, "")
	if err != nil {
		return err
	}
	return e.report(count, "the output")
}

// writeFile replaces the output only by an export that is whole and durable, since it may be the
// last good backup.
func (e *exporter) writeFile(ctx context.Context) error {
	path := e.output
	if target, err := filepath.EvalSymlinks(path); err == nil {
		path = target
	}
	dir := filepath.Dir(path)
	f, err := os.CreateTemp(dir, filepath.Base(path)+".tmp-*") // with mode 0600
	if err != nil {
		return err
	}
	defer os.Remove(f.Name())
	count, err := e.write(ctx, f, dir)
	if err == nil {
		err = f.Sync()
	}
	if err := errors.Join(err, f.Close()); err != nil {
		return err
	}
	if len(e.omissions) > 0 {
		path += ".incomplete"
	}
	if err := os.Rename(f.Name(), path); err != nil {
		return err
	}
	return errors.Join(syncDirectory(dir), e.report(count, path))
}

func syncDirectory(path string) error {
	dir, err := vfs.OS{}.OpenRoot(path, false)
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}

func (e *exporter) report(count int64, name string) error {
	if len(e.omissions) > 0 {
		return fmt.Errorf("the export is incomplete: %s\n%s has the %d messages that could be read",
			strings.Join(e.omissions, "; "), name, count)
	}
	e.note("exported %d messages from %s", count, e.topic)
	return nil
}

// write writes the export, and returns the number of its messages. After an error, the export has
// no trailer. tempDir is as in [os.CreateTemp].
func (e *exporter) write(ctx context.Context, out io.Writer, tempDir string) (int64, error) {
	began := time.Now()
	var topic client.Topic
	err := e.retryOutage(ctx, e.wait, func() (err error) {
		topic, err = e.client.Topic(ctx, e.topic)
		return err
	})
	if err != nil {
		return 0, err
	}
	if len(topic.Children) > 0 {
		e.note("export %s too: a child has jobs that are finished in its parent", strings.Join(topic.Children, " and "))
	}
	w, err := messagefile.NewWriter(out, e.topic, began)
	if err != nil {
		return 0, err
	}
	if e.hasJobsInParent(topic) {
		if err := e.writeJobsInParent(ctx, w, topic); err != nil {
			return 0, err
		}
		e.hasParentJobs = true
	}
	if topic.Ordered {
		err = e.writeInOrder(ctx, w, tempDir)
	} else {
		err = e.listLines(ctx, func(_ *client.Message, line []byte) error { return w.Add(line) })
	}
	if err != nil {
		return 0, err
	}
	return w.Messages(), w.End(e.omissions)
}

// listLines lists the whole messages, and passes each to visit with its encoded line.
func (e *exporter) listLines(ctx context.Context, visit func(*client.Message, []byte) error) error {
	return e.list(ctx, e.openMessages(true), func(m *client.OpenMessage, listedAt time.Time) error {
		line := messagefile.OpenLine(m, listedAt)
		encoded, err := line.Encode()
		if err != nil {
			return err
		}
		return visit(&m.Message, encoded)
	})
}

// listing says which messages a pass covers, and how far it has got.
type listing struct {
	topic  string
	filter client.MessageFilter
	client.PageOptions
}

func (e *exporter) openMessages(whole bool) listing {
	return listing{e.topic, e.filter.MessageFilter, client.PageOptions{Whole: whole}}
}

// list makes one pass over some messages, and adds what it lacks to e.omissions.
func (e *exporter) list(ctx context.Context, l listing, visit func(*client.OpenMessage, time.Time) error) error {
	progress := newProgress(e.stderr)
	defer progress.clear()
	l.Limit, l.Complete = client.MaxPage, true
	for {
		askedAt := time.Now()
		page, err := e.nextPage(ctx, l)
		if err != nil {
			return err
		}
		listedAt := time.Now()
		for i := range page.Messages {
			if err := visit(&page.Messages[i], listedAt); err != nil {
				return err
			}
		}
		if l.Token = page.Next; l.Token == "" {
			return nil
		}
		progress.set(int64(100*page.Progress), 100)
		time.Sleep(min(time.Since(askedAt), maxPagePause))
	}
}

// errPageIncomplete has a page asked for again.
var errPageIncomplete = errors.New("some messages cannot be listed")

// nextPage asks for a page until it lacks nothing, or the time for an outage is over.
func (e *exporter) nextPage(ctx context.Context, l listing) (page client.MessagePage, _ error) {
	err := e.retryOutage(ctx, e.wait, func() (err error) {
		page, err = e.client.ListMessages(ctx, l.topic, l.filter, l.PageOptions)
		// Once the export is incomplete, waiting for each further page would only prolong it.
		if causes := e.omissionsOf(page); err == nil && len(causes) > 0 && len(e.omissions) == 0 {
			return fmt.Errorf("%w: %s", errPageIncomplete, causes[0])
		}
		return err
	})
	if err != nil && !errors.Is(err, errPageIncomplete) {
		return page, err
	}
	causes := e.omissionsOf(page)
	if page.UnknownErrors > 0 {
		causes = append(causes, `--error cannot judge failed messages whose errors are not known`)
	}
	const maxCauses = 20
	for _, cause := range causes {
		if len(e.omissions) < maxCauses && !slices.Contains(e.omissions, cause) {
			e.omissions = append(e.omissions, cause)
		}
	}
	return page, nil
}

func (e *exporter) omissionsOf(page client.MessagePage) []string {
	causes := slices.Clone(page.Omissions)
	for _, p := range page.Unavailable {
		// A delay child takes no produces, so what has yet to arrive is in its parent.
		if !p.Arriving || !e.hasParentJobs {
			causes = append(causes, p.Error())
		}
	}
	return causes
}

// retryOutage repeats a call for up to wait, for as long as its error may end with a restart, a
// failover or the progress of workers. It returns the last error, or errInterrupted.
func (a *app) retryOutage(ctx context.Context, wait time.Duration, call func() error) error {
	deadline := time.Now().Add(wait)
	for attempt := 1; ; attempt++ {
		err := call()
		switch {
		case err != nil && ctx.Err() != nil:
			return errInterrupted
		case err == nil || !isOutage(err) || !time.Now().Before(deadline):
			return err
		}
		if attempt == 1 {
			a.note("retrying for up to %s: %v", terms.Duration(wait), err)
		}
		select {
		case <-time.After(outagePoll):
		case <-ctx.Done():
			return errInterrupted
		}
	}
}

func isOutage(err error) bool {
	kinds := []error{
		errPageIncomplete, client.ErrNoResponse, client.ErrUnavailable, client.ErrServer,
		client.ErrTooMany, client.ErrTopicFull,
	}
	return slices.ContainsFunc(kinds, func(kind error) bool { return errors.Is(err, kind) })
}

// writeInOrder exports an ordered topic while its workers go on.
//
// A list is no snapshot. One page can have a key's first job, a worker can then finish the first
// and the second, and the next page has the third. An import would run the first and the third,
// which skips a job. So a second pass finds each key's first job that is still open. All later jobs
// of the key were open throughout the first pass, which therefore has them without a gap. The
// earlier ones have finished, and are left out.
func (e *exporter) writeInOrder(ctx context.Context, w *messagefile.Writer, tempDir string) error {
	spool, err := newSpoolFile(tempDir)
	if err != nil {
		return err
	}
	defer spool.Close()

	// Keys are kept as hashes, to bound the memory. A collision could only keep a finished job.
	seed := maphash.MakeSeed()
	buffered := bufio.NewWriter(spool)
	err = e.listLines(ctx, func(m *client.Message, line []byte) error {
		head := spooledLine{maphash.Bytes(seed, m.Key), m.Offset, int64(len(line))}
		if err := binary.Write(buffered, binary.BigEndian, head); err != nil {
			return err
		}
		_, err := buffered.Write(line)
		return err
	})
	if err != nil {
		return err
	}
	if err := buffered.Flush(); err != nil {
		return err
	}

	firstOpen := map[uint64]int64{}
	err = e.list(ctx, e.openMessages(false), func(m *client.OpenMessage, _ time.Time) error {
		key := maphash.Bytes(seed, m.Message.Key)
		if first, found := firstOpen[key]; !found || m.Message.Offset < first {
			firstOpen[key] = m.Message.Offset
		}
		return nil
	})
	if err != nil {
		return err
	}
	return copySpooled(w, spool.File, func(l spooledLine) bool {
		first, isOpen := firstOpen[l.Key]
		// An incomplete pass does not show that a job has finished.
		return len(e.omissions) > 0 || isOpen && l.Offset >= first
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

// spoolFile is a temporary file of messages, which only its owner can read.
type spoolFile struct{ *os.File }

// newSpoolFile takes dir as [os.CreateTemp] does.
func newSpoolFile(dir string) (spoolFile, error) {
	f, err := os.CreateTemp(dir, "narad-messages-*")
	if err == nil {
		_ = os.Remove(f.Name()) // so that a kill leaves nothing behind; Windows refuses
	}
	return spoolFile{f}, err
}

// Close closes the file and removes it.
func (f spoolFile) Close() {
	f.File.Close()
	_ = os.Remove(f.Name())
}
