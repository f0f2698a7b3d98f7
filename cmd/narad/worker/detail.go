package worker

import (
	"io"
	"regexp"
	"strings"
	"sync"
)

// This file turns a handler's own words into the text of a job's error.

const (
	// maxDetail is how many bytes of them go into the error. The server keeps 256, and the rest is
	// for the status.
	maxDetail = 220
	// tailBytes has room for an error and its stack.
	tailBytes = 8 << 10

	ellipsis = " … "
	// endBytes is how much is kept of each end of a text that loses its middle.
	endBytes = (maxDetail - len(ellipsis)) / 2
)

var (
	// stackFrame matches the lines that Node, Java, .NET and Ruby print after an error's message.
	stackFrame = regexp.MustCompile(`(?m)^[ \t]+(at|from) .*\n`)
	// pythonFrames matches a text up to the end of its last frame, which the exception follows.
	pythonFrames = regexp.MustCompile(`^(?s:.*)\n  File ".*", line \d+.*\n(    .*\n)*`)
)

// describe joins a status and the handler's own words, if any, in one line.
func describe(status, detail string) string {
	if detail = oneLine(detail); detail == "" {
		return status
	}
	return status + ": " + detail
}

func oneLine(text string) string {
	return strings.Join(strings.Fields(strings.ToValidUTF8(text, "")), " ")
}

// condense returns text in one line, without stack frames. It leaves out a Python traceback too if
// the exception is long, since its name would otherwise be the part that is cut.
func condense(text []byte) (line string, isException bool) {
	if frames := pythonFrames.Find(text); frames != nil {
		if line = oneLine(string(text[len(frames):])); len(line) > endBytes {
			return line, true
		}
	}
	return oneLine(string(stackFrame.ReplaceAll(text, nil))), false
}

// bothEnds shortens a line to maxDetail bytes. It may split characters, which describe drops.
func bothEnds(line string) string {
	if len(line) <= maxDetail {
		return line
	}
	return line[:endBytes] + ellipsis + line[len(line)-endBytes:]
}

// detailOfBody reads a response to its end or an error, and returns both ends. A framework names
// the error either first or last.
func detailOfBody(body io.Reader) string {
	first, _ := io.ReadAll(io.LimitReader(body, tailBytes)) // the status is enough
	var rest tail
	_, _ = io.Copy(&rest, body)
	line, _ := condense(append(first, rest.last...))
	return bothEnds(line)
}

// tail keeps the end of what was written to it. It is safe for concurrent use.
type tail struct {
	mu   sync.Mutex
	last []byte
}

func (t *tail) Write(p []byte) (int, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.last = append(t.last, p...)
	t.last = t.last[:copy(t.last, t.last[max(len(t.last)-tailBytes, 0):])]
	return len(p), nil
}

// String returns at most maxDetail bytes about the error with which a command's output ends.
func (t *tail) String() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	line, isException := condense(t.last)
	if isException {
		return bothEnds(line)
	}
	return line[max(len(line)-maxDetail, 0):]
}
