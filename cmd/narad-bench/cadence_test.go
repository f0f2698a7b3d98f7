package main

import (
	"regexp"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/stretchr/testify/require"

	"narad/internal/testutil/testsize"
)

// The estimate precedes the measurement, the answer precedes the table, the config line comes last,
// and all of it fits a terminal.
func TestCadenceAnswersFirst(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	text, err := execute(t, "cadence", "--intervals", "50ms,20ms,50ms", "--partitions", "2", "--rate", "300",
		"--duration", "100ms", "--dir", t.TempDir())
	require.NoError(t, err)
	require.Regexp(t, `(?s)^[^\n]*about 5s.*round 3 of 3: commit_interval_ms 20\n.*\| limit of 20%`+
		`.*interval +ack on disk, ms +produce p99, ms .*\nok  [^\n]*\n(no )?config: [^\n]*\n$`, text)
	require.NotRegexp(t, regexp.MustCompile(`\b[TD]\b[ ,]`), text[strings.Index(text, "Commit intervals"):])
	for line := range strings.Lines(text) {
		if !strings.HasPrefix(line, "cadence: ") { // repeats the test binary's arguments
			require.LessOrEqual(t, utf8.RuneCountInString(strings.TrimSpace(line)), 100, line)
		}
	}
}

func TestCadenceRejectsBadInput(t *testing.T) {
	for _, args := range []string{
		"--intervals=5ms", "--intervals=1s,2m", "--intervals=10.5ms", "--intervals=100", "--partitions=0", "--rate=-1",
		"--rate=NaN", "--rate=5 --batch=10", "--batch=0", "--size=0", "--duration=0s",
		"--rounds=0", "--json=no/x --quick", "--html=no/x --quick",
	} {
		_, err := execute(t, append([]string{"cadence", "--dir", t.TempDir()}, strings.Fields(args)...)...)
		flag, _, _ := strings.Cut(args, "=")
		require.ErrorContains(t, err, flag[2:], args)
	}
}
