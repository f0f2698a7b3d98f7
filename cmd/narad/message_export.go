package main

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/maphash"
	"io"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"narad/client"
	"narad/env/vfs"
	"narad/server/backup/messagefile"
	"narad/server/declare/terms"
)

const exportLong = `Write a topic's open messages to a file, with one line of JSON for each. The topic stays in
service, and no message is leased. The file has every message that was accepted before the export
began and is still open when it ends. It may also have some that came or finished in between.

With several topics, --output names a directory, which gets a file TOPIC.jsonl for each. Export a
topic together with its dead-letter topic. A job that dies or is redriven meanwhile is then in at
least one of the files, whereas two separate exports can both miss it.

If a message may be missing, because a node is down or a record is corrupt, the command exits with
status 1 and says why. It then leaves each FILE as it was, and writes what it could read to
FILE.incomplete. To save a whole cluster, use "narad backup". See docs/operations/backup.md.`

// defaultOutageWait is how long an export or an import waits for a node to restart.
const defaultOutageWait = time.Minute

// outagePoll is the wait between two attempts during an outage.
const outagePoll = 500 * time.Millisecond

// An export rests after each page for as long as that has taken, up to maxPageRest. It could
// otherwise take half of a small server away from the workers.
const maxPageRest = 200 * time.Millisecond

// exporter is one run of "message export".
type exporter struct {
	*app
	filter filterFlags
	output string
	wait   time.Duration

	client     *client.Client
	names      []string // of the topics
	isFiltered bool
	isBackup   bool
	// readsParent has the children whose pending copies the export takes from their parents.
	readsParent map[string]bool
	// keepsLate is set if a parent's late messages may be jobs that were redriven to it, and are in
	// no other file; see writeTopics.
	keepsLate bool
	omissions []string // why the export may lack messages; they apply to all of its topics
}

// topicExport is the part of an export that writes one topic.
type topicExport struct {
	*exporter
	topic   client.Topic // as it was when the export began
	w       *messagefile.Writer
	tempDir string // as in [os.CreateTemp]
	// marks is nil unless this is the dead-letter topic of another topic of the export. The list of
	// its open messages then ends at the marks.
	marks *logMarks
	// cut and parentCut are where the file ends in the topic's own log, and in that of its parent.
	// Each is nil until markCuts has set it, and unless the export has both parent and child.
	cut, parentCut *logMarks
	// pending has the jobs that were taken from the parent. The topic may have copied them since.
	pending jobSet
}

func (a *app) messageExportCommand() *cobra.Command {
	e := &exporter{app: a}
	cmd := &cobra.Command{
		Use:   "export TOPIC...",
		Short: "Write the messages that have not finished to a file",
		Long:  exportLong,
		Args:  args(1, math.MaxInt, "the name of a topic"),
		RunE: func(cmd *cobra.Command, names []string) (err error) {
			e.names, e.isFiltered = names, e.filter.parse(cmd)
			if err := e.checkSeveral(); err != nil {
				return err
			}
			if e.client, err = a.client(); err != nil {
				return err
			}
			ctx, stop := untilInterrupt(cmd.Context())
			defer stop()
			return e.run(ctx)
		},
	}
	e.filter.add(cmd)
	cmd.Flags().StringVarP(&e.output, "output", "o", "-",
		"the `file` to write, or - for standard output; a directory for several topics")
	durationVar(cmd.Flags(), &e.wait, "wait", defaultOutageWait, "how long to wait for a node that is down")
	return cmd
}

// checkSeveral rejects what an export of several topics cannot do.
func (e *exporter) checkSeveral() error {
	switch {
	case len(e.names) == 1:
		return nil
	case e.output == "-":
		return usagef("several topics need --output with a directory")
	case e.isFiltered:
		return usagef("a filter works with one topic only")
	}
	for i, name := range e.names {
		// Some file systems ignore case.
		sameFile := func(other string) bool { return strings.EqualFold(other, name) }
		if slices.ContainsFunc(e.names[:i], sameFile) {
			return usagef("two of the topics would be written to %s.jsonl", name)
		}
	}
	return nil
}

func (e *exporter) run(ctx context.Context) error {
	var topics []*topicExport
	for _, name := range e.names {
		topic, err := e.describe(ctx, name)
		if err != nil {
			return err
		}
		children := slices.DeleteFunc(slices.Clone(topic.Children), func(child string) bool {
			return slices.Contains(e.names, child)
		})
		if len(children) > 0 {
			e.note("export %s too: a child has jobs that are finished in its parent",
				strings.Join(children, " and "))
		}
		if dead := topic.DeadLetterTopic; dead != "" && !e.isFiltered && !slices.Contains(e.names, dead) {
			e.note("export %s in the same command: it has the dead letters of %s", dead, name)
		}
		topics = append(topics, &topicExport{exporter: e, topic: topic})
	}
	if len(topics) > 1 {
		return e.writeDirectory(ctx, topics)
	}

	if e.output == "-" || e.output == "/dev/stdout" { // the shell may have opened a file for it
		return topics[0].writeStream(ctx, e.stdout)
	}
	// A rename would replace a pipe or a device, instead of writing to it.
	if info, err := os.Stat(e.output); err == nil && !info.Mode().IsRegular() {
		f, err := os.OpenFile(e.output, os.O_WRONLY, 0)
		if err != nil {
			return err
		}
		return errors.Join(topics[0].writeStream(ctx, f), f.Close())
	}
	return e.writeAndReport(ctx, topics, []string{e.output})
}

func (e *exporter) describe(ctx context.Context, name string) (topic client.Topic, _ error) {
	err := e.retryOutage(ctx, e.wait, func() (err error) {
		topic, err = e.client.Topic(ctx, name)
		return err
	})
	return topic, err
}

func (t *topicExport) writeStream(ctx context.Context, out io.Writer) (err error) {
	if t.w, err = messagefile.NewWriter(out, t.topic.Name, time.Now()); err != nil {
		return err
	}
	topics := []*topicExport{t}
	if err := t.writeTopics(ctx, topics); err != nil {
		return err
	}
	return t.report(topics, []string{"the output"})
}

func (e *exporter) writeDirectory(ctx context.Context, topics []*topicExport) error {
	dir := filepath.Clean(e.output)
	if err := os.Mkdir(dir, 0o700); err == nil {
		if err := syncDirectory(filepath.Dir(dir)); err != nil {
			return err
		}
	} else if !errors.Is(err, os.ErrExist) {
		return err
	}
	return e.writeAndReport(ctx, topics, exportPaths(dir, topics))
}

// exportPath returns where a directory has the export of a topic.
func exportPath(dir, topic string) string { return filepath.Join(dir, topic+".jsonl") }

func exportPaths(dir string, topics []*topicExport) (paths []string) {
	for _, t := range topics {
		paths = append(paths, exportPath(dir, t.topic.Name))
	}
	return paths
}

func (e *exporter) writeAndReport(
	ctx context.Context, topics []*topicExport, paths []string,
) error {
	if err := e.writeFiles(ctx, topics, paths); err != nil {
		return err
	}
	return e.report(topics, paths)
}

// writeFiles writes each topic to its path. The files there may be the last good backup, so none is
// replaced until all the new ones are whole and durable. It changes paths to those that it used.
func (e *exporter) writeFiles(ctx context.Context, topics []*topicExport, paths []string) error {
	var files []*os.File
	defer func() {
		for _, f := range files {
			f.Close()
			_ = os.Remove(f.Name())
		}
	}()
	began := time.Now()
	for i, t := range topics {
		if target, err := filepath.EvalSymlinks(paths[i]); err == nil {
			paths[i] = target
		}
		if info, err := os.Stat(paths[i]); err == nil && !info.Mode().IsRegular() {
			return fmt.Errorf("%s is not a regular file", paths[i])
		}
		t.tempDir = filepath.Dir(paths[i])
		f, err := os.CreateTemp(t.tempDir, filepath.Base(paths[i])+".tmp-*") // with mode 0600
		if err != nil {
			return err
		}
		files = append(files, f)
		if t.w, err = messagefile.NewWriter(f, t.topic.Name, began); err != nil {
			return err
		}
	}
	if err := e.writeTopics(ctx, topics); err != nil {
		return err
	}
	for _, f := range files {
		if err := errors.Join(f.Sync(), f.Close()); err != nil {
			return err
		}
	}

	for i, f := range files {
		if len(e.omissions) > 0 {
			paths[i] += ".incomplete"
		}
		if err := os.Rename(f.Name(), paths[i]); err != nil {
			return err
		}
	}
	var syncErr error
	for _, t := range topics {
		syncErr = errors.Join(syncErr, syncDirectory(t.tempDir))
	}
	return syncErr
}

func syncDirectory(path string) error {
	dir, err := vfs.OS{}.OpenRoot(path, false)
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}

// report says how the export has ended. outputs name where each topic was written.
func (e *exporter) report(topics []*topicExport, outputs []string) error {
	if len(e.omissions) == 0 {
		for _, t := range topics {
			e.note("exported %d messages from %s", t.w.Messages(), t.topic.Name)
		}
		return nil
	}
	text := "the export is incomplete: " + strings.Join(e.omissions, "; ")
	for i, t := range topics {
		text += fmt.Sprintf("\n%s has the %d messages that could be read",
			outputs[i], t.w.Messages())
	}
	return errors.New(text)
}

// omit records a cause for which the export may lack messages of a topic.
func (e *exporter) omit(topic, cause string) {
	if len(e.names) > 1 || topic != e.names[0] {
		cause = topic + ": " + cause
	}
	const maxCauses = 20
	if len(e.omissions) < maxCauses && !slices.Contains(e.omissions, cause) {
		e.omissions = append(e.omissions, cause)
	}
}

// writeMessages writes the topic's open messages, with the copies that it waits for.
func (t *topicExport) writeMessages(ctx context.Context) error {
	if t.readsParent[t.topic.Name] {
		return t.writeWithPending(ctx)
	}
	return t.writeOpen(ctx)
}

// writeOpen writes the open messages of the topic's own partitions.
func (t *topicExport) writeOpen(ctx context.Context) error {
	if t.topic.Ordered {
		return t.writeInOrder(ctx)
	}
	return t.listOpen(ctx, true, t.add)
}

// visitor gets each message of a list, with a time that is not before the response of its page.
type visitor func(m *client.OpenMessage, listedAt time.Time) error

// add writes one of the topic's own messages, unless the file has it as a pending copy.
func (t *topicExport) add(m *client.OpenMessage, listedAt time.Time) error {
	if t.pending.has(&m.Message) || t.isCutOff(m) {
		return nil
	}
	return t.write(m, listedAt)
}

// write writes a message that was listed with its whole payload.
func (t *topicExport) write(m *client.OpenMessage, listedAt time.Time) error {
	encoded, err := t.encode(m, listedAt)
	if err != nil {
		return err
	}
	return t.w.Add(encoded)
}

func (e *exporter) encode(m *client.OpenMessage, listedAt time.Time) ([]byte, error) {
	line := messagefile.OpenLine(m, listedAt)
	if e.isBackup { // an import has no use for it, and that of an earlier release would refuse it
		line.Dedup = m.Dedup
	}
	return line.Encode()
}

// listOpen makes one pass over the topic's open messages.
func (t *topicExport) listOpen(ctx context.Context, whole bool, visit visitor) error {
	l := listing{topic: t.topic.Name, filter: t.filter.MessageFilter}
	l.Whole = whole
	return t.list(ctx, l, func(m *client.OpenMessage, listedAt time.Time) error {
		if t.marks.isReachedBy(m.Message.Partition, m.Message.Offset) || t.isCutOff(m) {
			return nil
		}
		return visit(m, listedAt)
	})
}

// listing says which messages a pass covers, and how far it has got.
type listing struct {
	topic  string
	filter client.MessageFilter
	client.PageOptions
}

// list makes one pass over some messages, and adds what it lacks to e.omissions.
func (e *exporter) list(ctx context.Context, l listing, visit visitor) error {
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
		time.Sleep(min(time.Since(askedAt), maxPageRest))
	}
}

// errPageIncomplete has a page asked for again.
var errPageIncomplete = errors.New("some messages cannot be listed")

// nextPage asks for a page until it lacks nothing, or the time for an outage is over.
func (e *exporter) nextPage(ctx context.Context, l listing) (page client.MessagePage, _ error) {
	err := e.retryOutage(ctx, e.wait, func() (err error) {
		page, err = e.client.ListMessages(ctx, l.topic, l.filter, l.PageOptions)
		// Once the export is incomplete, waiting for each further page would only prolong it.
		causes := e.omissionsOf(l.topic, page)
		if err == nil && len(causes) > 0 && len(e.omissions) == 0 {
			return fmt.Errorf("%w: %s", errPageIncomplete, causes[0])
		}
		return err
	})
	if err != nil && !errors.Is(err, errPageIncomplete) {
		return page, err
	}
	causes := e.omissionsOf(l.topic, page)
	if page.UnknownErrors > 0 {
		causes = append(causes, `--error cannot judge failed messages whose errors are not known`)
	}
	for _, cause := range causes {
		e.omit(l.topic, cause)
	}
	return page, nil
}

func (e *exporter) omissionsOf(topic string, page client.MessagePage) []string {
	causes := slices.Clone(page.Omissions)
	for _, p := range page.Unavailable {
		// What has yet to arrive in such a child is in its parent; see awaitSpills.
		if !p.Arriving || !e.readsParent[topic] {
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
func (t *topicExport) writeInOrder(ctx context.Context) error {
	spool, err := newSpoolFile(t.tempDir)
	if err != nil {
		return err
	}
	defer spool.Close()

	// Keys are kept as hashes, to bound the memory. A collision could only keep a finished job.
	seed := maphash.MakeSeed()
	buffered := bufio.NewWriter(spool)
	err = t.listOpen(ctx, true, func(m *client.OpenMessage, listedAt time.Time) error {
		encoded, err := t.encode(m, listedAt)
		if err != nil {
			return err
		}
		key := maphash.Bytes(seed, m.Message.Key)
		head := spooledLine{key, m.Message.Offset, int64(len(encoded))}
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
	err = t.listOpen(ctx, false, func(m *client.OpenMessage, _ time.Time) error {
		key := maphash.Bytes(seed, m.Message.Key)
		if first, found := firstOpen[key]; !found || m.Message.Offset < first {
			firstOpen[key] = m.Message.Offset
		}
		return nil
	})
	if err != nil {
		return err
	}
	return copySpooled(t.w, spool.File, func(l spooledLine) bool {
		first, isOpen := firstOpen[l.Key]
		// An incomplete pass does not show that a job has finished.
		return len(t.omissions) > 0 || isOpen && l.Offset >= first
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
