package history

import (
	"bytes"
	"errors"
	"io"
	"os"
	"reflect"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"github.com/stretchr/testify/require"
)

const (
	aHeaderLine = `{"type":"header","version":1,"nodes":1}` + "\n"
	aTopicLine  = `{"type":"topic","start":0,"end":0,"topic":"t","kind":"plain","replicas":1,` +
		`"partitions":1,"visibility":1000}` + "\n"
	aProduceLine = `{"type":"produce","start":1,"end":2,"outcome":"ok","topic":"t","message":"m"}` + "\n"
	aDeliverLine = `{"type":"deliver","start":3,"end":4,"outcome":"ok","topic":"t","message":"m",` +
		`"handle":"h"}` + "\n"
	anAckLine  = `{"type":"ack","start":5,"end":6,"outcome":"ok","topic":"t","handle":"h"}` + "\n"
	aFaultLine = `{"type":"fault","start":7,"end":8,"kind":"crash"}` + "\n"
	aValidFile = aHeaderLine + aTopicLine + aProduceLine + aDeliverLine + anAckLine + aFaultLine
)

// edited returns aValidFile with one replacement in the given line.
func edited(line int, old, replacement string) string {
	lines := strings.SplitAfter(aValidFile, "\n")
	lines[line-1] = strings.Replace(lines[line-1], old, replacement, 1)
	return strings.Join(lines, "")
}

var malformedFiles = []struct{ file, want string }{
	{"", "line 1: the file is empty"},
	{"\n \n", "line 1: the file is empty"},
	{"hello\n", `line 1: each line must be one JSON object, but this one begins with "hello"`},
	{aTopicLine, `line 1: the first line must have the type "header", not "topic"`},
	{aValidFile + aValidFile, "line 7: a second header"},
	{aValidFile[:len(aValidFile)-9], "line 6: the line ends in the middle of its object"},
	{edited(1, `"version":1,`, ""), `line 1: "version" is missing`},
	{edited(1, `"version":1`, `"version":2,"new":0`), "line 1: unknown version 2"},
	{edited(1, `,"nodes":1`, ""), `line 1: "nodes" is missing or not positive`},
	{edited(1, `}`, `,"slack":-1}`), `line 1: "slack" is negative`},
	{edited(2, `plain`, "fifo"), `line 2: "kind" cannot be "fifo"; choose from plain, tracked`},
	{edited(2, `"replicas":1`, `"replicas":2`), `line 2: "replicas" must be 1 or 3`},
	{edited(2, `,"visibility":1000`, ""), `line 2: "visibility" is missing`},
	{edited(2, `}`, `,"backoff":[1,-1]}`), `line 2: "backoff" is negative`},
	{edited(2, `}`, `,"backoff":1}`), `line 2: "backoff" must be an array`},
	{edited(2, `}`, `,"parent":"p"}`), `line 2: the topic "p" is not declared`},
	{edited(2, `}`, `,"parent":"t"}`), "line 2: a topic cannot be its own parent"},
	{edited(3, `"type":"produce",`, ""), `line 3: "type" is missing`},
	{edited(3, `produce`, "send"), `line 3: unknown type "send"; choose from topic, fault, produce`},
	{edited(3, `"start":1,`, ""), `line 3: "start" is missing`},
	{edited(3, `"end":2`, `"end":null`), `line 3: "end" is missing`},
	{edited(3, `"end":2`, `"end":0`), `line 3: "end" (0) is before "start" (1)`},
	{edited(3, `"end":2`, `"end":2.5`), `line 3: "end" must be a whole number of nanoseconds`},
	{edited(3, `"end":2`, `"end":"2s"`), `line 3: "end" must be a whole number of nanoseconds`},
	{edited(3, `"end":2`, `"end":9000000000000000000`), `line 3: "start" and "end" must lie within`},
	{edited(3, `"outcome":"ok",`, ""), `line 3: "outcome" is missing`},
	{edited(3, `"ok"`, `"gone"`), `line 3: "outcome" cannot be "gone"; choose from ok, refused`},
	{edited(3, `"t"`, `"u"`), `line 3: the topic "u" is not declared`},
	{edited(3, `,"message":"m"`, ""), `line 3: "message" is missing`},
	{edited(3, `"m"`, "7"), `line 3: "message" must be a string`},
	{edited(3, `"message"`, `"Message"`), `line 3: unknown field "Message"`},
	{edited(3, `}`, `,"delay":-1}`), `line 3: "delay" is negative`},
	{edited(3, `}`, `,"end":3}`), `line 3: "end" appears twice`},
	{edited(3, `,`, ";"), "line 3: invalid JSON at column 18"},
	{edited(3, "\n", ""), "line 3: invalid JSON at column 78"},
	{edited(4, `"ok"`, `"unknown"`), `line 4: "outcome" cannot be "unknown"; choose from ok`},
	{edited(4, `,"handle":"h"`, ""), `line 4: "handle" is missing`},
	{edited(2, `"replicas":1`, `"replicas":3`), `line 2: "replicas" must be 1, because the header has one node`},
	{edited(4, `}`, `,"partition":1}`), `line 4: "partition" is 1, but those of "t" end at 0`},
	{edited(6, `}`, `,"partitions":[{"topic":"t","partition":1}]}`), `line 6: "partition" is 1`},
	{edited(5, `"h"`, `"i"`), `line 5: no delivery from "t" has the handle "i"`},
	{edited(6, "}", `,"unreadable":[{"topic":"t"}]}`), `line 6: "unreadable" needs the kind stall`},
	{"\n" + edited(6, "crash", "fire"), `line 7: "kind" cannot be "fire"; choose from move, stop`},
	{edited(6, `}`, `,"messages":{"u":[]}}`), `line 6: the topic "u" is not declared`},
}

func TestReadNamesTheMalformedLine(t *testing.T) {
	for _, c := range malformedFiles {
		_, err := Read(strings.NewReader(c.file))
		require.ErrorAs(t, err, new(*LineError), c.file)
		require.ErrorContains(t, err, c.want, c.file)
	}
}

func TestReadRefusesAHugeLine(t *testing.T) {
	_, err := Read(strings.NewReader(aHeaderLine + strings.Repeat("x", maxLineSize+1)))
	require.EqualError(t, err, "line 2: the line is longer than 16 MiB")
}

func TestReadDoesNotBlameTheFileForAnIOError(t *testing.T) {
	broken := errors.New("broken disk")
	_, err := Read(io.MultiReader(strings.NewReader(aValidFile[:60]), iotest.ErrReader(broken)))
	require.Equal(t, broken, err)
}

func TestReadAcceptsAnyOrderAndLineEnding(t *testing.T) {
	file := aHeaderLine + anAckLine + "\n" + aFaultLine + aDeliverLine + aProduceLine + aTopicLine
	h, err := Read(strings.NewReader(strings.TrimSpace(strings.ReplaceAll(file, "\n", "\r\n"))))
	require.NoError(t, err)
	require.Len(t, h.Calls, 3)
}

func TestReadAcceptsAPartitionOfAnyVersion(t *testing.T) {
	grown := strings.Replace(aTopicLine, `"partitions":1`, `"partitions":2`, 1)
	_, err := Read(strings.NewReader(edited(4, `}`, `,"partition":1}`) + grown + aTopicLine))
	require.NoError(t, err)
}

// A fault with no partitions is not the same as one that does not name any.
func TestFileKeepsTheScopeOfAFault(t *testing.T) {
	h, err := Read(strings.NewReader(aValidFile))
	require.NoError(t, err)
	h.Faults = []Fault{
		{Kind: Corrupt, End: Never},
		{Kind: Corrupt, Partitions: []Partition{}, Messages: map[string][]string{}},
		{Kind: Corrupt, Partitions: []Partition{{"t", 0}}, Messages: map[string][]string{"t": {"m"}}},
		{Kind: Clock, By: -time.Hour, Node: "n1"},
		{Kind: Stall, Unreadable: []Partition{{"t", 0}}},
	}
	again, err := Read(strings.NewReader(fileOf(t, h)))
	require.NoError(t, err)
	require.Equal(t, h, again)
}

func TestValidateNamesTheElement(t *testing.T) {
	h, err := Read(strings.NewReader(aValidFile))
	require.NoError(t, err)
	h.Calls[1].Op = "receive"
	require.ErrorContains(t, h.Validate(), `history: Calls[1]: "type" cannot be "receive"`)
}

func fileOf(t testing.TB, h *History) string {
	var b strings.Builder
	require.NoError(t, h.Write(&b))
	return b.String()
}

// formatPage returns the page that documents the format, and its example.
func formatPage(t testing.TB) (page, example string) {
	text, err := os.ReadFile("../../docs/reference/history.md")
	require.NoError(t, err)
	_, example, _ = strings.Cut(string(text), "```json\n")
	example, _, _ = strings.Cut(example, "```")
	return string(text), example
}

func TestPageHasEveryNameOfTheFormat(t *testing.T) {
	page, _ := formatPage(t)
	names := strings.Split(choices(allOps)+", "+choices(FaultKinds()), ", ")
	for _, line := range []any{headerLine{}, topicLine{}, faultLine{}, Call{}} {
		for _, field := range reflect.VisibleFields(reflect.TypeOf(line)) {
			if name, _, _ := strings.Cut(field.Tag.Get("json"), ","); name != "" {
				names = append(names, name)
			}
		}
	}
	for _, name := range names {
		require.True(t, strings.Contains(page, "`"+name+"`"), "the page lacks %q", name)
	}
}

func TestPageExampleNeedsItsFault(t *testing.T) {
	_, example := formatPage(t)
	h, err := Read(strings.NewReader(example))
	require.NoError(t, err)
	v := Check(h)
	require.Empty(t, v.Violations)
	require.Empty(t, v.Inconclusive())

	h.Faults = nil
	v = Check(h)
	require.Len(t, v.Violations, 1)
	require.Equal(t, AckStays, v.Violations[0].Promise)
}

func FuzzRead(f *testing.F) {
	_, example := formatPage(f)
	f.Add([]byte(example))
	f.Add([]byte(aValidFile))
	for _, c := range malformedFiles {
		f.Add([]byte(c.file))
	}
	f.Fuzz(func(t *testing.T, file []byte) {
		h, err := Read(bytes.NewReader(file))
		if err != nil {
			require.ErrorAs(t, err, new(*LineError))
			return
		}
		require.NoError(t, h.Validate())
		for _, v := range Check(h).Violations {
			require.NotEmpty(t, v.Story())
		}
		written := fileOf(t, h)
		again, err := Read(strings.NewReader(written))
		require.NoError(t, err)
		require.Equal(t, written, fileOf(t, again))
	})
}

func TestReadRefusesTimesInAnotherUnit(t *testing.T) {
	h := story(t, 1, []Topic{topicOf(Plain, 1)}, acked2+"9 drained until=40")
	read := func() error {
		var file bytes.Buffer
		require.NoError(t, h.Write(&file))
		_, err := Read(&file)
		return err
	}
	require.NoError(t, read())
	for i := range h.Calls {
		h.Calls[i].Start /= 1000
		h.Calls[i].End /= 1000
	}
	require.ErrorContains(t, read(), "line 6: the drain ends 38.999ms after the last delivery")
}
