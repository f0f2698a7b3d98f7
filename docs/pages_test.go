//go:build unix

// Package docs tests the documentation. It pastes the commands of the README, the getting-started
// page, the guides and the TLS page into bash, from top to bottom, and compares their output.
//
// Commands are in a block fenced as "sh". A "text" block directly after it shows what they print,
// on standard output and standard error; without one they must print nothing. In the output, "…"
// matches anything within a line or, on a line of its own, any lines. Spacing, times and receipt
// handles may differ. Every command must succeed. A comment on the line before the block makes
// exceptions, separated by semicolons:
//
//	<!-- test: may fail -->             ignore the exit statuses
//	<!-- test: needs node /dev/fuse --> skip the block unless these programs and files exist
//	<!-- test: skip, because REASON -->
//
// A page that links to getting-started.md#start-a-server runs after that section's commands.
//
// Each page gets its own ports, home and working directory, so the test never meets a server that
// you are running.
package docs

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/internal/testutil/testcluster"
	"narad/internal/testutil/testsize"
)

// hangTimeout bounds a page. It only serves to detect hangs.
const hangTimeout = 25 * time.Minute

// TestPages runs as many pages at a time as there are cores, because they depend on real time.
func TestPages(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	needs(t, "bash", "curl")
	bin := installPrograms(t)

	_, startServer, _ := strings.Cut(read(t, "getting-started.md"), "\n## Start a server\n")
	prelude, err := parse(startServer)
	require.NoError(t, err)
	guides, err := filepath.Glob("guides/*.md")
	require.NoError(t, err)
	for _, name := range append(guides, "getting-started.md", "operations/tls.md", "../README.md") {
		t.Run(filepath.Base(name), func(t *testing.T) {
			page := read(t, name)
			blocks, err := parse(page)
			require.NoError(t, err)
			if slices.Contains(slowPages, filepath.Base(name)) {
				testsize.Require(t, testsize.Long)
			}
			if strings.Contains(page, "getting-started.md#start-a-server") {
				blocks = slices.Insert(blocks, 0, prelude[0])
			}
			t.Parallel()
			newShell(t, bin).pasteAll(t, blocks)
		})
	}
}

// installPrograms returns the directory that the pages have as GOBIN. It has links to narad and to
// the programs that were built beside it, so that "go install" finds them up to date.
func installPrograms(t *testing.T) string {
	narad, err := testcluster.Binary()
	require.NoError(t, err)
	bin := t.TempDir()
	require.NoError(t, os.Symlink(narad, filepath.Join(bin, "narad")))
	others, err := filepath.Glob(filepath.Join(filepath.Dir(narad), "narad-*"))
	require.NoError(t, err)
	for _, path := range others {
		require.NoError(t, os.Symlink(path, filepath.Join(bin, filepath.Base(path))))
	}
	return bin
}

// slowPages take ten seconds or more each, so they are left to "make long".
var slowPages = []string{
	"README.md", "cadence.md", "change-the-engine.md", "children.md", "crash.md", "extend.md",
	"lose-a-node.md", "planted-bug.md", "scenarios.md", "simulate-your-store.md", "simulator.md",
	"test-your-cluster.md",
}

func read(t *testing.T, name string) string {
	text, err := os.ReadFile(name)
	require.NoError(t, err)
	return string(text)
}

// needs skips the test unless the programs and the files, given by absolute path, exist.
func needs(t *testing.T, names ...string) {
	for _, name := range names {
		_, err := exec.LookPath(name)
		if filepath.IsAbs(name) {
			_, err = os.Stat(name)
		}
		if err != nil {
			t.Skipf("needs %s", name)
		}
	}
}

// block is a group of commands, and what the page says they print.
type block struct {
	line             int
	commands, output string
	needs            []string
	mayFail          bool
}

var (
	fenced    = regexp.MustCompile("(?m)^(?: *<!-- test: (.*) -->\n)? *```(.*)\n((?s:.*?))^ *```\n(?: *```text\n((?s:.*?))^ *```\n)?")
	indented  = regexp.MustCompile(`\n\n {4,}\S.*`)
	misplaced = regexp.MustCompile(`<!-- test.*`)
)

// parse returns the blocks to run. It rejects code in any other form, which would go untested.
func parse(page string) (blocks []block, err error) {
	prose := fenced.ReplaceAllString(page, "code\n")
	if stray := indented.FindString(prose) + misplaced.FindString(prose); stray != "" {
		return nil, fmt.Errorf("%q is outside a block: fence commands as sh", strings.TrimSpace(stray))
	}
	for _, at := range fenced.FindAllStringIndex(page, -1) {
		m := fenced.FindStringSubmatch(page[at[0]:at[1]])
		b := block{line: 1 + strings.Count(page[:at[0]], "\n"), commands: m[3], output: m[4]}
		skip := m[2] == "go"
		if !skip && m[2] != "sh" {
			return nil, fmt.Errorf("line %d: a block must be go, sh, or text directly after sh", b.line)
		}
		for option := range strings.SplitSeq(m[1], "; ") {
			switch {
			case option == "":
			case option == "may fail":
				b.mayFail = true
			case strings.HasPrefix(option, "needs "):
				b.needs = strings.Fields(option)[1:]
			case strings.HasPrefix(option, "skip, because "):
				skip = true
			default:
				return nil, fmt.Errorf("line %d: unknown option %q", b.line, option)
			}
		}
		if !skip {
			blocks = append(blocks, b)
		}
	}
	return blocks, nil
}

// shell is a bash process that keeps its variables and jobs from block to block.
type shell struct {
	dir   string
	ports *strings.Replacer // from the ports in the pages to this shell's
	in    io.Writer
	out   *bufio.Reader
}

// wrapper stands in for narad. It moves the defaults that a page does not spell out: the ports, and
// the directories in the user's home.
const wrapper = `#!/bin/sh
[ "$1 $2" = "server start" ] && set -- "$@" --port %d
case " $* " in *" --sqs "*) set -- "$@" --sqs-addr 127.0.0.1:%d ;; esac
HOME=$TMPDIR NARAD_CONFIG_DIR=$TMPDIR exec "$GOBIN/narad" "$@"
`

// setUp makes go work on the checkout, unless a page has entered a module of its own. The shell
// writes the wrapper itself, because a file that this process has open during a fork cannot be
// executed. If the test is interrupted, the shell's input ends and it kills its process group.
const setUp = `set -o pipefail
go() { if [ -f go.mod ]; then command go "$@"; else command go -C "$CHECKOUT" "$@"; fi; }
echo "$WRAPPER" >narad; chmod +x narad
trap 'kill -9 0' EXIT`

func newShell(t *testing.T, bin string) *shell {
	dir, port := t.TempDir(), unusedPorts()
	checkout, err := filepath.Abs("..")
	require.NoError(t, err)
	require.NoError(t, os.Symlink(filepath.Join(checkout, "docs"), filepath.Join(dir, "docs")))
	sqsPort := port + portsPerPage - 1
	ports := []string{defaultSQSPort, strconv.Itoa(sqsPort)}
	for i := range portsPerPage - 1 {
		ports = append(ports, strconv.Itoa(defaultPort+i), strconv.Itoa(port+i))
	}

	ctx, cancel := context.WithTimeout(t.Context(), hangTimeout)
	cmd := exec.CommandContext(ctx, "bash")
	cmd.Dir = dir
	cmd.Env = append(cleanEnv(), "PATH="+dir+":"+bin+":"+os.Getenv("PATH"), "GOBIN="+bin, "TMPDIR="+dir,
		"PYTHONDONTWRITEBYTECODE=1",
		"CHECKOUT="+checkout, fmt.Sprint("NARAD_ADDR=http://127.0.0.1:", port), "WRAPPER="+fmt.Sprintf(wrapper, port, sqsPort))
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	in, err := cmd.StdinPipe()
	require.NoError(t, err)
	out, err := cmd.StdoutPipe()
	require.NoError(t, err)
	cmd.Stderr = cmd.Stdout
	require.NoError(t, cmd.Start())
	t.Cleanup(func() {
		cancel()
		cmd.Wait()
	})
	fmt.Fprintln(in, setUp)
	return &shell{dir, strings.NewReplacer(ports...), in, bufio.NewReader(out)}
}

// cleanEnv returns the environment without the user's settings for Narad, AWS and proxies.
func cleanEnv() []string {
	return slices.DeleteFunc(os.Environ(), regexp.MustCompile(`(?i)^(NARAD_\w*|AWS_\w*|\w*_PROXY)=`).MatchString)
}

const (
	defaultPort, defaultSQSPort = 7942, "9324"
	portsPerPage                = 7 // two for each of three nodes, and one for SQS
)

var (
	firstPort = 20_000 + rand.IntN(10_000) // above cmd/narad's tests, below the ephemeral range
	portsUsed atomic.Int32
)

// unusedPorts returns the first of portsPerPage consecutive free ports.
func unusedPorts() int {
	first := firstPort + int(portsUsed.Add(portsPerPage))
	for port := first; port < first+portsPerPage; port++ {
		if conn, err := net.Dial("tcp", fmt.Sprint("127.0.0.1:", port)); err == nil {
			conn.Close()
			return unusedPorts()
		}
	}
	return first
}

// pasteAll runs each block as a subtest, until one fails.
func (s *shell) pasteAll(t *testing.T, blocks []block) {
	for _, b := range blocks {
		passed := t.Run(fmt.Sprint("line ", b.line), func(t *testing.T) {
			needs(t, b.needs...)
			require.NoError(t, s.paste(b))
		})
		if !passed {
			return
		}
	}
}

// paste runs a block, and returns an error unless it does what the page says.
func (s *shell) paste(b block) error {
	const end, failed = "end of block\n", "a command failed with status"
	file := filepath.Join(s.dir, "block") // a page may leave the directory
	if err := os.WriteFile(file, []byte(s.ports.Replace(b.commands)), 0o644); err != nil {
		return err
	}
	fmt.Fprintf(s.in, "trap 'echo %s $?' ERR; source %q </dev/null; echo %s", failed, file, end)
	var got string
	for !strings.HasSuffix(got, end) {
		line, err := s.out.ReadString('\n')
		if got += line; err != nil {
			return fmt.Errorf("the commands hang or exit:\n%s\nafter printing:\n%s", b.commands, got)
		}
	}
	got = jobNotice.ReplaceAllString(strings.TrimSuffix(got, end), "")
	got = progressLine.ReplaceAllString(got, "")
	if b.mayFail {
		got = regexp.MustCompile(failed+` \d+\n`).ReplaceAllString(got, "")
	}
	if strings.Contains(got, failed) || !matches(s.ports.Replace(b.output), got) {
		return fmt.Errorf("the commands:\n%s\nprint:\n%s\nbut the page shows:\n%s", b.commands, got, b.output)
	}
	return nil
}

var (
	// jobNotice is how bash reports a killed job. Interactive shells use other words and moments.
	jobNotice = regexp.MustCompile(`(?m)^.*: line \d+: +\d+ (Killed|Terminated).*\n`)
	// progressLine is what narad-sim prints every 15 s, and so only on a busy machine.
	progressLine = regexp.MustCompile(`(?m)^\d+/\d+ \w+, .*\n`)
	// variable matches what differs between runs: a time, or the random part of a receipt handle.
	variable = regexp.MustCompile(`\d{4}-\d\d-\d\dT[\d:]+Z|("timestamp":|"receipt_handle":"\d+:\d+:)\d+`)
)

// matches reports whether got is the output that a page shows.
func matches(shown, got string) bool {
	normalize := func(text string) (lines string) {
		for line := range strings.Lines(variable.ReplaceAllString(text, "${1}N")) {
			lines += strings.Join(strings.Fields(line), " ") + "\n"
		}
		return lines
	}
	pattern := regexp.MustCompile(`(?m)^…\n`).ReplaceAllLiteralString(regexp.QuoteMeta(normalize(shown)), `(.*\n)*`)
	return regexp.MustCompile("^" + strings.ReplaceAll(pattern, "…", ".*") + "$").MatchString(normalize(got))
}

func TestPagesAreSeenBroken(t *testing.T) {
	needs(t, "bash")
	sh := newShell(t, t.TempDir())
	for page, want := range map[string]string{
		"~sh\necho a  b; echo c; echo d\n~\n~text\na …\n…\n~\n": "",
		"<!-- test: may fail -->\n~sh\nfalse\n~\n":              "",
		"~sh\necho a\n~\n~text\nb\n~\n":                         "but the page shows",
		"~sh\necho a; echo b\n~\n~text\na…\n~\n":                "but the page shows",
		"~sh\necho a\n~\n":                                      "but the page shows",
		"~sh\nfalse | cat\ntrue\n~\n~text\n…\n~\n":              "failed with status 1",
		"Run:\n\n    narad help\n":                              "outside a block",
		"<!-- test: may fail -->\n\n~sh\ntrue\n~\n":             "outside a block",
		"~\nnarad help\n~\n":                                    "must be go, sh",
		"<!-- test: skip -->\n~sh\ntrue\n~\n":                   "unknown option",
	} {
		blocks, err := parse(strings.ReplaceAll(page, "~", "```"))
		if err == nil {
			err = sh.paste(blocks[0])
		}
		if want == "" {
			require.NoError(t, err, page)
		} else {
			require.ErrorContains(t, err, want, page)
		}
	}
}
