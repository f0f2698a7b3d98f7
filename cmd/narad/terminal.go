package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/schollz/progressbar/v3"
	"github.com/spf13/cobra"
	"golang.org/x/term"

	"narad/internal/textfile"
)

// print writes to standard output.
func (a *app) print(format string, args ...any) error {
	_, err := fmt.Fprintf(a.stdout, format, args...)
	return err
}

// note writes a diagnostic to standard error.
func (a *app) note(format string, args ...any) {
	fmt.Fprintf(a.stderr, "narad: %s\n", printable(fmt.Sprintf(format, args...)))
}

func (a *app) printJSON(v any) error {
	e := json.NewEncoder(a.stdout)
	e.SetIndent("", "  ")
	return e.Encode(v)
}

func jsonFlag(cmd *cobra.Command, asJSON *bool) {
	cmd.Flags().BoolVar(asJSON, "json", false, "print JSON")
}

// table prints aligned columns.
type table struct{ w *tabwriter.Writer }

// table starts a table on standard output. Nothing is printed until flush.
func (a *app) table(heads ...string) table {
	t := table{tabwriter.NewWriter(a.stdout, 0, 8, 2, ' ', 0)}
	if len(heads) > 0 {
		t.row(toAny(heads)...)
	}
	return t
}

func toAny(words []string) []any {
	out := make([]any, len(words))
	for i, w := range words {
		out[i] = w
	}
	return out
}

func (t table) row(cells ...any) {
	texts := make([]string, len(cells))
	for i, c := range cells {
		texts[i] = fmt.Sprint(c)
	}
	fmt.Fprintln(t.w, strings.Join(texts, "\t"))
}

func (t table) flush() error { return t.w.Flush() }

// readPassword reads a password from the next line of standard input.
func (a *app) readPassword() (string, error) { return textfile.ReadPassword(a.stdin) }

// askPassword prompts for a password with echo disabled. It returns "" if standard input is not a
// terminal.
func (a *app) askPassword(prompt string) (string, error) {
	if !isTerminal(a.stdin) {
		return "", nil
	}
	fmt.Fprint(a.stderr, printable(prompt))
	fd := int(a.stdin.(*os.File).Fd())
	done := a.keepEcho(fd)
	defer done()
	password, err := term.ReadPassword(fd)
	fmt.Fprintln(a.stderr)
	return string(password), err
}

// keepEcho makes an interrupt restore terminal echo before exiting. The caller must call done after
// reading the password.
func (a *app) keepEcho(fd int) (done func()) {
	state, err := term.GetState(fd)
	if err != nil {
		return func() {}
	}
	ctx, stop := untilInterrupt(context.Background())
	unwatch := context.AfterFunc(ctx, func() {
		term.Restore(fd, state)
		fmt.Fprintln(a.stderr)
		a.note("%v", errInterrupted)
		os.Exit(exitFailed)
	})
	return func() {
		unwatch()
		stop()
	}
}

// confirmOr asks a yes/no question unless force is set. If the answer is not "y" or "yes", it
// returns an error that begins with declined.
func (a *app) confirmOr(force bool, question, declined string) error {
	if force {
		return nil
	}
	return a.confirm(question, declined, "--force")
}

// confirm is confirmOr for a prompt that the given flag skips. If the command has a client, the
// question names its server, which a context or a variable may have chosen unseen.
func (a *app) confirm(question, declined, flag string) error {
	if a.server != "" {
		question = fmt.Sprintf("On %s: %s", a.server, question)
	}
	fmt.Fprint(a.stderr, printable(question)+" [y/N] ")
	resp, err := textfile.ReadLine(a.stdin)
	if err != nil {
		fmt.Fprintln(a.stderr)
		return fmt.Errorf("%s: no confirmation received; use %s to skip the prompt", declined, flag)
	}
	answer := strings.ToLower(strings.TrimSpace(resp))
	if answer != "y" && answer != "yes" {
		return errors.New(declined)
	}
	return nil
}

// progressAfter is how long an operation runs before its progress bar appears.
const progressAfter = time.Second

// progress draws a progress bar if standard error is a terminal.
type progress struct {
	w     io.Writer
	bytes bool // format the counts as sizes
	began time.Time
	bar   *progressbar.ProgressBar // nil until it is first drawn
}

func newProgress(w io.Writer) *progress { return &progress{w: w, began: time.Now()} }

// set updates the bar. The caller must serialize calls.
func (p *progress) set(done, total int64) {
	if p.bar == nil {
		if time.Since(p.began) < progressAfter || !isTerminal(p.w) {
			return
		}
		p.bar = progressbar.NewOptions64(total, progressbar.OptionSetWriter(p.w),
			progressbar.OptionShowBytes(p.bytes), progressbar.OptionUseIECUnits(true),
			progressbar.OptionShowCount(), progressbar.OptionThrottle(200*time.Millisecond),
			progressbar.OptionSetWidth(20), progressbar.OptionClearOnFinish())
	}
	p.bar.Set64(done)
}

// hide removes the bar until the next set, to make room for other output.
func (p *progress) hide() {
	if p.bar != nil {
		p.bar.Clear()
	}
}

// clear removes the bar, if it was drawn.
func (p *progress) clear() {
	if p.bar != nil {
		p.bar.Finish()
	}
}
