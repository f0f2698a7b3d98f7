package crash

import (
	"context"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
)

// stillRunning begins the status of a command that timed out.
const stillRunning = "was still running"

// command returns a shell that runs script in dir. The shell enters dir itself: between fork and
// exec, a request to our own FUSE server could deadlock.
func (c *Config) command(script, dir string) *exec.Cmd {
	cmd := exec.Command("/bin/sh", "-c", `cd "$CRASH_DIR" || exit; `+anchor(script, c.Origin))
	cmd.Env = append(os.Environ(), "CRASH_DIR="+dir, "CRASH_ORIGIN="+c.Origin)
	return cmd
}

const originHint = "Commands run in the directory under test; $CRASH_ORIGIN is the one you started in"

var (
	// shellToken matches the end of a command, a redirection of output with its target, or a word
	// including its quotes.
	shellToken       = regexp.MustCompile(`[;&|(\n]|(?:>\s*)?(?:'[^']*'|"(?:\\.|[^"\\])*"|\\.|[^\s;&|()<>'"\\])+`)
	scriptExtensions = strings.Fields(".sh .bash .py .js .mjs .ts .rb .pl .php .lua .tcl .sql .jar .java .go")
	// fileCommands modify or print their arguments instead of running them.
	fileCommands = strings.Fields("chmod cp echo fallocate git install ln mv printf rm rsync sed " +
		"shred sync tee touch truncate unlink")
)

// anchor makes the relative paths of programs and scripts in a command line refer to origin,
// because the command runs elsewhere. It leaves other files alone, which the command might modify.
func anchor(script, origin string) string {
	inFileCommand := false
	return shellToken.ReplaceAllStringFunc(script, func(word string) string {
		if endsCommand := strings.Contains(";&|(\n", word); endsCommand {
			inFileCommand = false
			return word
		}
		if slices.Contains(fileCommands, word) {
			inFileCommand = true
			return word
		}

		name := strings.Trim(word, `'"`)
		info, err := os.Stat(filepath.Join(origin, name))
		if err != nil || inFileCommand || filepath.IsAbs(name) || !info.Mode().IsRegular() {
			return word
		}
		isProgram := strings.Contains(name, "/") && info.Mode()&0o111 != 0
		if isProgram || slices.Contains(scriptExtensions, filepath.Ext(name)) {
			return `"$CRASH_ORIGIN"/` + word
		}
		return word
	})
}

// Outcome is the result of one check.
type Outcome struct {
	Status string `json:"status"` // how the check failed; "" if it passed
	Output string `json:"output"` // its standard output and error, abridged
}

func (o Outcome) failed() bool { return o.Status != "" }

// check runs the check in dir, with the file acks as its input.
func (c *Config) check(ctx context.Context, dir, acks string, job int) (Outcome, error) {
	input, err := os.Open(acks)
	if err != nil {
		return Outcome{}, err
	}
	defer input.Close()

	output := new(tail)
	cmd := c.command(c.Check, dir)
	cmd.Stdin = input
	cmd.Env = append(cmd.Env, "CRASH_ACKS="+acks, "CRASH_JOB="+strconv.Itoa(job))
	status, _, err := supervise(ctx, cmd, cmd.Start, dir, c.CheckTimeout, output)
	if status == "" {
		return Outcome{}, err
	}
	return Outcome{status, output.String()}, err
}

// tail keeps the beginning and the end of a command's output. It is safe for concurrent use.
type tail struct {
	mu     sync.Mutex
	text   []byte
	elided bool
}

// tailBytes is the size of each part that a tail keeps.
const tailBytes = 800

func (t *tail) Write(p []byte) (int, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.text = append(t.text, p...)
	if len(t.text) > 2*tailBytes {
		t.text = slices.Delete(t.text, tailBytes, len(t.text)-tailBytes)
		t.elided = true
	}
	return len(p), nil
}

func (t *tail) String() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	text := string(t.text)
	if t.elided {
		text = text[:tailBytes] + "\n[…]\n" + text[tailBytes:]
	}
	text = strings.ReplaceAll(text, "\x00", `\0`)
	text = strings.ToValidUTF8(text, "?")
	return strings.TrimSpace(text)
}

// quoted formats a command's output for the end of a message.
func quoted(output string) string {
	if output == "" {
		return ""
	}
	return ":\n    " + strings.ReplaceAll(output, "\n", "\n    ")
}

// shellQuote returns s as one word of a shell command.
func shellQuote(s string) string {
	if plainWord.MatchString(s) {
		return s
	}
	return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'"
}

var plainWord = regexp.MustCompile(`^[\w./:=,+-]+$`)

// removeAll is like os.RemoveAll, but also removes read-only directories.
func removeAll(dir string) error {
	if os.RemoveAll(dir) == nil {
		return nil
	}
	filepath.WalkDir(dir, func(p string, e fs.DirEntry, _ error) error {
		if e != nil && e.IsDir() {
			os.Chmod(p, 0o700)
		}
		return nil
	})
	return os.RemoveAll(dir)
}
