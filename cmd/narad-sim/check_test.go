package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// The tests against real nodes are in check_server_test.go.

const (
	historyStart = `{"type":"header","version":1,"nodes":1}
{"type":"topic","start":0,"end":0,"topic":"t","kind":"plain","replicas":1,"partitions":1,"visibility":1000000000}
`
	ackedMessage = `{"type":"produce","start":1,"end":2,"outcome":"ok","topic":"t","message":"a"}
{"type":"deliver","start":3,"end":4,"outcome":"ok","topic":"t","message":"a","handle":"h"}
{"type":"ack","start":5,"end":6,"outcome":"ok","topic":"t","handle":"h"}
`
	lostMessage = `{"type":"produce","start":1,"end":2,"outcome":"ok","topic":"t","message":"<b>"}
`
	historyEnd = `{"type":"drained","start":7,"end":2000000000,"outcome":"ok","topic":"t"}
`
)

// checkFile judges a history file with the given text.
func checkFile(t *testing.T, text, report string) (output string, status int) {
	f := checkFlags{file: filepath.Join(t.TempDir(), "history.jsonl"), report: report}
	require.NoError(t, os.WriteFile(f.file, []byte(text), 0o600))
	var out strings.Builder
	status = f.readAndJudge(&out)
	return out.String(), status
}

func TestCheckPassesALegalHistory(t *testing.T) {
	out, status := checkFile(t, historyStart+ackedMessage+historyEnd, "")
	require.Equal(t, exitOK, status)
	require.Contains(t, out, "no message is lost")
	require.Contains(t, out, "ok    4 calls and 0 declared faults in ")
}

func TestCheckExplainsAViolation(t *testing.T) {
	report := filepath.Join(t.TempDir(), "report.html")
	out, status := checkFile(t, historyStart+ackedMessage+lostMessage+historyEnd, report)
	require.Equal(t, exitFailed, status)
	require.Contains(t, out, "INV-02: message <b> of t was accepted")
	require.Regexp(t, "hint: .*lose-disk", out)
	require.Regexp(t, `FAIL .*INV-02 in 1 place\nnext  narad-sim check \S*history.jsonl`, out)

	page, err := os.ReadFile(report)
	require.NoError(t, err)
	require.Contains(t, string(page), "INV-02: message &lt;b&gt; of t")
}

func TestCheckHintsAtAFaultOnAllNodes(t *testing.T) {
	const (
		stop  = `{"type":"fault","start":7,"end":8,"kind":"stop"}` + "\n"
		again = `{"type":"deliver","start":9,"end":10,"outcome":"ok","topic":"t","message":"a","handle":"i"}
`
	)
	cluster := strings.NewReplacer(`"nodes":1`, `"nodes":3`, `"replicas":1`, `"replicas":3`).Replace(historyStart)
	out, _ := checkFile(t, cluster+ackedMessage+stop+again, "")
	require.Contains(t, out, "--fault stop:all=COMMAND")
	out, _ = checkFile(t, cluster+ackedMessage+stop+stop+stop+again, "")
	require.NotContains(t, out, "hint:")
	out, _ = checkFile(t, historyStart+ackedMessage+stop+again, "")
	require.Contains(t, out, "hint:")
	require.NotContains(t, out, ":all")
}

func TestCheckFailsAHistoryThatProvesNothing(t *testing.T) {
	for _, text := range []string{historyStart, historyStart + ackedMessage + lostMessage} {
		out, status := checkFile(t, text, "")
		require.Equal(t, exitFailed, status)
		require.Contains(t, out, "the history proves nothing")
	}
}

func TestCheckGivesNoVerdictOnAMalformedFile(t *testing.T) {
	out, status := checkFile(t, historyStart+"{", "")
	require.Equal(t, exitUsage, status)
	require.Empty(t, out)
}

func TestCheckFlags(t *testing.T) {
	for args, want := range map[string]string{
		"":                         "name a history FILE",
		"--report r.html":          "name a history FILE",
		"-o x.jsonl --rate 20":     "with --server or --ctx",
		"--server= --ctx=":         "with --server or --ctx",
		"-s a:1 --fault reboot":    "not of the form KIND=COMMAND",
		"-s a:1 --fault fire=true": `unknown kind of fault "fire"; choose from move, stop`,
		"-s a:1 --topics fifo":     `unknown kind "fifo"`,
		"-s a:1 --replicas 2":      "--replicas must be",
		"-s a:1 --duration 0s":     "must be positive",
		"-s a:1 --slack -1s":       "must not be negative",
		"-s a:1 --rate 0":          "--rate must be",
	} {
		require.ErrorContains(t, parseInto(new(checkFlags), strings.Fields(args)), want, args)
	}
	require.Equal(t, exitUsage, execute([]string{"check", "history.jsonl", "--server", "a:1"}))
}
