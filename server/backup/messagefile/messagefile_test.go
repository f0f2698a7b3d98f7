package messagefile

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"narad/client"
)

func readAll(file string, allowPartial bool) (lines []*Line, _ error) {
	r := NewReader(strings.NewReader(file))
	r.AllowPartial = allowPartial
	for {
		line, err := r.Next()
		if err == io.EOF {
			return lines, nil
		} else if err != nil {
			return lines, err
		}
		lines = append(lines, line)
	}
}

func exportOf(t require.TestingT, omissions []string, lines ...Line) string {
	var file strings.Builder
	w, err := NewWriter(&file, "jobs", time.UnixMilli(1))
	require.NoError(t, err)
	for _, l := range lines {
		encoded, err := l.Encode()
		require.NoError(t, err)
		require.NoError(t, w.Add(encoded))
	}
	require.NoError(t, w.End(omissions))
	return file.String()
}

var twoLines = []Line{{Payload: "first", Key: "k"}, {PayloadBase64: []byte{0xff}, ID: "2"}}

func TestEveryByteSurvives(t *testing.T) { // MSG-08
	data := rapid.OneOf(
		rapid.SliceOfN(rapid.Byte(), 1, 50),
		rapid.Map(rapid.StringN(1, 50, -1), func(s string) []byte { return []byte(s) }),
		rapid.SampledFrom([][]byte{[]byte(` {"a": 1}` + "\r\n"), []byte("null"), []byte(`"text"`)}),
	)
	rapid.Check(t, func(t *rapid.T) {
		want := client.Outgoing{
			Key: data.Draw(t, "key"), Payload: data.Draw(t, "payload"), ID: "id", NoDedup: true,
			Headers:    map[string]string{"h": rapid.String().Draw(t, "header")},
			Attributes: []client.Attribute{{Name: "n", Type: "Binary", Value: data.Draw(t, "attribute")}},
		}
		lines, err := readAll(exportOf(t, nil, NewLine(want)), false)
		require.NoError(t, err)
		require.Equal(t, want, lines[0].Outgoing(time.Now()))
	})
}

func TestOnlyADelayOrABackoffIsKept(t *testing.T) {
	listedAt := time.UnixMilli(1e12)
	for state, want := range map[client.State]time.Duration{
		client.StateDelayed: time.Minute, client.StateRetrying: time.Minute, client.StateLeased: 0,
	} {
		line := OpenLine(&client.OpenMessage{State: state, DueIn: time.Hour}, listedAt)
		got := line.Outgoing(listedAt.Add(59 * time.Minute)).Delay
		require.GreaterOrEqual(t, got, want, state)
		require.Less(t, got, want+time.Second, state)
	}
}

func TestEveryCutOfAnExportIsRefused(t *testing.T) { // MSG-08
	file := exportOf(t, nil, twoLines...)
	for end := 1; end < len(file)-len("\n"); end++ {
		_, err := readAll(file[:end], false)
		require.Error(t, err, "%q", file[:end])
		_, err = readAll(file[:end]+"\n"+file, false)
		require.Error(t, err, "%q, and then another export", file[:end])
	}
	for start := 1; start < len(file)-len("\n"); start++ {
		_, err := readAll(file[start:], false)
		require.Error(t, err, "%q", file[start:])
	}
}

func TestExportThatIsNotWhole(t *testing.T) {
	file := exportOf(t, nil, twoLines...)
	lines := strings.SplitAfter(file, "\n")
	for want, file := range map[string]string{
		"cut off after line 3":            strings.Join(lines[:3], ""),
		"line 3: the export is not whole": lines[0] + lines[1] + lines[2][:10],
		"its beginning is missing":        strings.Join(lines[1:], ""),
		"had 2 messages, and now has 1":   lines[0] + lines[2] + lines[3],
		"a message has changed":           strings.Replace(file, "first", "fifth", 1),
		"not whole: node n2 may hold one": exportOf(t, []string{"node n2 may hold one"}, twoLines...),
	} {
		_, err := readAll(file, false)
		require.ErrorIs(t, err, ErrNotWhole)
		require.ErrorContains(t, err, want)

		got, err := readAll(file, true)
		require.NoError(t, err, want)
		require.NotEmpty(t, got, want)
	}
}

func TestExportsCanBeJoinedOrGetOtherLineEnds(t *testing.T) {
	file := exportOf(t, nil, twoLines...)
	lines, err := readAll(file+"\n"+strings.ReplaceAll(file, "\n", "\r\n"), false)
	require.NoError(t, err)
	require.Len(t, lines, 4)
}

func TestAnotherProgramNeedsOnlyAPayload(t *testing.T) {
	for line, want := range map[string]string{
		`{"payload":"a \"job\"\n"}`:   "a \"job\"\n",
		`{"payload": {"to": "ann"} }`: `{"to": "ann"}`,
		`{"payload":17,"key":null}`:   "17",
		`{"payload_base64":"/wA="}`:   "\xff\x00",
	} {
		lines, err := readAll(line, false)
		require.NoError(t, err)
		require.Equal(t, want, string(lines[0].Outgoing(time.Now()).Payload))
	}
}

func TestBadLineIsNamed(t *testing.T) {
	for line, want := range map[string]string{
		`{"key":"k"}`:      `it has no "payload"`,
		`{"payload":null}`: `it has no "payload"`,
		`{"payload":"a","payload_base64":"YQ=="}`: "it has both",
		`{"payload":"a","delay":5}`:               `it has the unknown field "delay"`,
		`{"payload":"a","headers":{"n":1}}`:       `its field "headers/n" has a wrong type`,
		`{"payload_base64":"?"}`:                  `its field "payload_base64" has a wrong type`,
		`{"payload":"a","payload":"b"}`:           "it is not valid JSON",
		`{"payload":"` + "\xff" + `"}`:            "at column 13, the text is not UTF-8",
		`{"payload":"a"}{"payload":"b"}`:          "it is not valid JSON",
		`{"payload":"a`:                           "it was cut off",
		`"a"`:                                     "it is not a JSON object",
		`{"narad_export":{"version":2}}`:          "the export has version 2",
		`{"narad_export_end":{},"payload":"a"}`:   "it is both a message and",
		strings.Repeat("x", maxLineBytes):         "it is longer than",
	} {
		_, err := readAll("{\"payload\":\"good\"}\n\n"+line+"\n", true)
		require.ErrorContains(t, err, "line 3: "+want)
	}
}

// FuzzReader checks that whatever the reader accepts is written and read again unchanged.
func FuzzReader(f *testing.F) {
	f.Add([]byte(exportOf(f, nil, twoLines...)))
	f.Add([]byte(`{"payload":[1],"due_ms":5,"attributes":[{"name":"n","type":"t","value":"v"}]}`))
	f.Fuzz(func(t *testing.T, file []byte) {
		lines, err := readAll(string(file), false)
		if _, partialErr := readAll(string(file), true); partialErr != nil {
			require.Error(t, err)
			require.False(t, errors.Is(partialErr, ErrNotWhole))
		}
		now := time.UnixMilli(1)
		for _, l := range lines {
			again, err := readAll(exportOf(t, nil, *l), false)
			require.NoError(t, err)
			want, got := l.Outgoing(now), again[0].Outgoing(now)
			require.NotEmpty(t, want.Payload)
			require.True(t, bytes.Equal(want.Payload, got.Payload) && bytes.Equal(want.Key, got.Key))
			require.Equal(t, want.Delay, got.Delay)
			require.GreaterOrEqual(t, want.Delay, time.Duration(0))
			require.Equal(t, want.Attributes, got.Attributes)
		}
	})
}

func TestDueTimeThatCannotBeMeant(t *testing.T) {
	for fields, want := range map[string]string{
		`"due_ms":1893456000`:                     "in the year 1970",
		`"due_ms":3600000`:                        "in the year 1970",
		`"due_ms":0`:                              "in the year 1970",
		`"due_ms":null`:                           "",
		`"due_ms":-1`:                             "in the year 1969",
		`"due_ms":1893456000000000`:               "must be a Unix time in milliseconds",
		`"due_in_ms":3600000`:                     "does not delay it",
		`"due_in_ms":3600000,"state":"delayed"`:   "does not delay it",
		`"due_ms":1500000000000`:                  "",
		`"due_in_ms":0`:                           "",
		`"due_in_ms":30000,"state":"leased"`:      "",
		`"due_in_ms":1000,"due_ms":1893456000000`: "",
	} {
		_, err := readAll(`{"payload":"x",`+fields+"}", true)
		if want == "" {
			require.NoError(t, err, fields)
		} else {
			require.ErrorContains(t, err, want, fields)
		}
	}
}

func TestNullIsNoHeaderValue(t *testing.T) {
	_, err := readAll(`{"payload":"x","headers":{"a":null}}`, true)
	require.ErrorContains(t, err, `its header "a" is null`)
	_, err = readAll(`{"payload":"x","headers":null}`, true)
	require.NoError(t, err)
}

func TestEditorsMayAddMarksAndSpacesToAnExport(t *testing.T) {
	file := "\ufeff" + strings.ReplaceAll(exportOf(t, nil, Line{Payload: "\ufeffa "}), "\n", " \r\n\r\n")
	lines, err := readAll(file+file, false)
	require.NoError(t, err)
	require.Equal(t, []*Line{{Payload: "\ufeffa "}, {Payload: "\ufeffa "}}, lines)
}

// Decoded, each empty attribute of 3 bytes would take 72.
func TestLineWithCountlessEntriesIsNotDecoded(t *testing.T) {
	var names strings.Builder
	for i := range 500_000 {
		fmt.Fprintf(&names, `"%d":"",`, i)
	}
	for field, line := range map[string]string{
		"attributes":                 `{"payload":"x","attributes":[` + strings.Repeat("{},", 2_500_000) + `{}]}`,
		"headers":                    `{"payload":[1,2],"headers":{` + names.String() + `"a":""}}`,
		"narad_export_end/omissions": `{"narad_export_end":{"omissions":[` + strings.Repeat(`"",`, 2_500_000) + `""]}}`,
	} {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		_, err := NewReader(strings.NewReader(line)).Next()
		runtime.ReadMemStats(&after)
		require.ErrorContains(t, err, fmt.Sprintf("line 1: its field %q has over 1024 entries", field))
		require.Less(t, after.TotalAlloc-before.TotalAlloc, uint64(3*maxLineBytes), field)
	}

	payload := "[" + strings.Repeat("1,", 100_000) + "1]"
	line, err := NewReader(strings.NewReader(`{"payload":` + payload + `}`)).Next()
	require.NoError(t, err)
	require.EqualValues(t, payload, line.Payload)
}
