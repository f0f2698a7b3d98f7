package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"slices"
	"syscall"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/dustin/go-humanize/english"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"golang.org/x/term"

	"narad/client"
	"narad/cmd/internal/login"
	"narad/sim/history"
	"narad/sim/live"
	"narad/sim/report"
)

func checkCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "check FILE | --server URL | --ctx NAME",
		Short: "Test a running deployment, or judge a recorded history",
		Long: `Compare what the clients of a deployment saw with Narad's guarantees.

With a FILE, judge the history in it. docs/reference/history.md has the format.

With --server or --ctx, record a history first: create topics named ` + live.TopicPrefix + `*,
produce and consume, and run each --fault command in turn. Then drain and delete
those topics. No other topic is touched. There is no default server. The login,
which must be an admin's, is chosen as for the narad command.

A fault's command must return only once the fault has struck, and must undo what
does not heal by itself. It cannot use the terminal. The fault lasts until
"narad cluster status" would succeed. Its KIND decides what it excuses:

  stop, crash, power-loss   a node stops gracefully, is killed, or loses its machine
  pause, cut, stall         a process is frozen, the network fails, or a disk is slow or full
  move, failover, promotion a partition changes its owner; "failover" is not graceful
  clock                     a wall clock is stepped
  corrupt, corrupt-state    a node's messages are damaged, or its acks and leases
  lose-disk, disaster       one volume is lost, or more than Narad promises to survive
  none                      nothing is excused

A stop, crash or power-loss means one node. If the command has several nodes down
at once, write stop:all, crash:all or power-loss:all, which count once per node.

Name several kinds with commas. The exit status is 0 if every promise was kept, 1 if
one was broken or the history proves nothing, and 2 if the check could not run.`,
		Example: `  narad-sim check history.jsonl
  narad-sim check --server http://narad:7942 --duration 5m -o history.jsonl \
      --fault crash='kubectl delete pod narad-1 --force' \
      --fault stop='kubectl delete pod narad-2'`,
		Args: cobra.MaximumNArgs(1),
	}
}

// checkFlags are the options of narad-sim check. See packages history and live.
type checkFlags struct {
	file   string // the history to read, or to write after recording
	record bool
	report string

	login  login.Flags
	config live.Config
	faults []string
	kinds  []string
}

func (f *checkFlags) register(set *pflag.FlagSet) {
	c := &f.config
	set.StringVar(&f.report, "report", "", "write an HTML report to `file`")
	f.login.Add(set)
	set.Lookup("server").Usage = "server URL, or comma-separated node URLs" // it has no default here
	set.StringArrayVar(&f.faults, "fault", nil,
		"`KIND=COMMAND`: run a shell command as a fault of that kind; may be repeated")
	set.DurationVar(&c.Duration, "duration", time.Minute,
		"how long to run the load; each fault is injected at least once")
	set.DurationVar(&c.Interval, "interval", 10*time.Second, "healthy time before each fault")
	set.DurationVar(&c.Timeout, "timeout", 5*time.Minute,
		"limit for each command, and for the recovery after it")
	set.StringVarP(&f.file, "out", "o", "", "write the history to `file` (default: a new one in this directory)")
	set.IntVar(&c.Rate, "rate", 200, "messages per second, for all topics together")
	set.StringSliceVar(&f.kinds, "topics", nil,
		"`kinds` of topic: plain, tracked, durable-leases, ordered, limited (default: all)")
	set.IntSliceVar(&c.Replicas, "replicas", nil,
		"`copies` of each kind of topic: 1, 3 or 1,3 (default: both, if there are three nodes)")
	set.DurationVar(&c.Header.Slack, "slack", time.Second,
		"how late a busy node may be with saving acks and expiring leases")
	set.DurationVar(&c.Header.CrashWindow, "crash-window", 100*time.Millisecond,
		"age of the acks that a crash may undo, by the servers' settings")
	set.DurationVar(&c.Header.PowerLossWindow, "power-loss-window", 1100*time.Millisecond,
		"the same for a power loss")
}

func (f *checkFlags) validate(set *pflag.FlagSet) error {
	var recording []string // the given flags that apply only to a recording
	set.Visit(func(flag *pflag.Flag) {
		if flag.Name != "report" {
			recording = append(recording, "--"+flag.Name)
		}
	})
	switch {
	case set.NArg() > 0 && len(recording) > 0:
		return fmt.Errorf("%s is for recording a history, and cannot be combined with a FILE", recording[0])
	case set.NArg() > 0:
		f.file = set.Arg(0)
		return nil
	case f.login.Server == "" && f.login.Context == "":
		// The selected context, or the environment, may well name a production cluster.
		return errors.New("name a history FILE, or a deployment with --server or --ctx")
	}
	f.record = true
	return f.validateRecording()
}

func (f *checkFlags) validateRecording() error {
	c := &f.config
	for _, text := range f.faults {
		fault, err := live.ParseFault(text)
		if err != nil {
			return fmt.Errorf("--fault: %w", err)
		}
		c.Faults = append(c.Faults, fault)
	}
	for _, name := range f.kinds {
		kind := live.Kind(name)
		if !slices.Contains(live.Kinds(), kind) {
			return fmt.Errorf("--topics: unknown kind %q; choose from %v", name, live.Kinds())
		}
		if !slices.Contains(c.Kinds, kind) {
			c.Kinds = append(c.Kinds, kind)
		}
	}
	c.Replicas = slices.Compact(slices.Sorted(slices.Values(c.Replicas)))
	switch h := c.Header; {
	case slices.ContainsFunc(c.Replicas, func(n int) bool { return n != 1 && n != 3 }):
		return errors.New("--replicas must be 1, 3 or 1,3")
	case min(c.Duration, c.Timeout, h.CrashWindow, h.PowerLossWindow) <= 0:
		return errors.New("--duration, --timeout and the windows must be positive")
	case min(c.Interval, h.Slack) < 0:
		return errors.New("--interval and --slack must not be negative")
	case c.Rate < 1 || c.Rate > 10_000: // the whole history is kept in memory
		return fmt.Errorf("--rate must be between 1 and 10000, not %d", c.Rate)
	}
	return nil
}

func (f *checkFlags) run() int {
	if f.record {
		return f.recordAndJudge(os.Stdout)
	}
	return f.readAndJudge(os.Stdout)
}

func (f *checkFlags) readAndJudge(out io.Writer) int {
	start := time.Now()
	in, err := os.Open(f.file)
	if err != nil {
		return cannotRun(err)
	}
	defer in.Close()
	h, err := history.Read(in)
	if err != nil {
		return cannotRun(fmt.Errorf("%s: %w", f.file, err))
	}
	v, err := f.judge(out, h, history.Check(h))
	if err != nil {
		return cannotRun(err)
	}
	v.took = time.Since(start)
	return v.write(out)
}

func (f *checkFlags) recordAndJudge(out io.Writer) int {
	start := time.Now()
	if err := f.logIn(); err != nil {
		return cannotRun(err)
	}
	ctx, stop := untilInterrupt()
	defer stop()
	h, incomplete := f.recordTo(ctx)
	interrupted := ctx.Err() != nil
	if h == nil && interrupted && errors.Is(incomplete, context.Canceled) {
		return verdict{what: "the set-up", took: time.Since(start), interrupted: true}.write(out)
	}
	if h == nil {
		return cannotRun(login.WithAdvice(incomplete))
	}

	// What was recorded before an error can show a broken promise, but it cannot pass.
	result := history.Check(h)
	if incomplete != nil {
		if status := cannotRun(incomplete); len(result.Violations) == 0 {
			return status
		}
	}
	v, err := f.judge(out, h, result)
	if err != nil {
		return cannotRun(err)
	}
	v.took, v.interrupted = time.Since(start), interrupted
	return v.write(out)
}

// logIn chooses the servers and the credentials as the narad command does.
func (f *checkFlags) logIn() error {
	t := login.Terminal{
		Stdin:       os.Stdin,
		AskPassword: askPassword,
		Note: func(format string, args ...any) {
			fmt.Fprintf(os.Stderr, "narad-sim: "+format+"\n", args...)
		},
	}
	l, err := f.login.Resolve(t)
	if err != nil {
		return err
	}
	f.config.Servers, f.config.Client = l.Nodes(), l.Options(t, client.Options{})
	return nil
}

func askPassword(prompt string) (string, error) {
	if !term.IsTerminal(int(os.Stdin.Fd())) {
		return "", nil
	}
	fmt.Fprint(os.Stderr, prompt)
	defer fmt.Fprintln(os.Stderr)
	password, err := term.ReadPassword(int(os.Stdin.Fd()))
	return string(password), err
}

// recordTo records a history and saves it. Like [live.Record], it may return one with an error.
func (f *checkFlags) recordTo(ctx context.Context) (*history.History, error) {
	if f.file == "" {
		f.file = time.Now().Format("history-20060102-150405.jsonl")
	}
	// A path that cannot be written should not be found out after an hour of faults. An older
	// history in that file is kept until there is a new one.
	_, statErr := os.Lstat(f.file)
	file, err := os.OpenFile(f.file, os.O_WRONLY|os.O_CREATE, 0o666)
	if err != nil {
		return nil, err
	}
	file.Close() // nothing was written
	if errors.Is(statErr, os.ErrNotExist) {
		os.Remove(f.file) // or it would stay empty if this process is killed
	}

	bar := newTimedProgress(f.config.Duration)
	defer bar.clear()
	f.config.Note = func(text string) {
		bar.clear()
		fmt.Fprintln(os.Stderr, text)
	}
	f.config.Progress = func(p live.Progress) {
		bar.set(int(p.Elapsed.Seconds()), "%d accepted, %d acked, %s",
			p.Accepted, p.Acked, english.Plural(p.Faults, "fault", ""))
	}
	stopAnnouncing := announceInterrupt(ctx, bar, "the current fault, the drain and the clean-up")
	defer stopAnnouncing()

	interrupts := make(chan os.Signal, 2)
	signal.Notify(interrupts, os.Interrupt, syscall.SIGTERM)
	defer signal.Stop(interrupts) // only after the save, which must not be cut short

	h, err := recordOrAbandon(ctx, f.config, interrupts)
	if h == nil {
		return nil, err
	}
	if saveErr := writeFileWith(f.file, h.Write); saveErr != nil {
		return h, errors.Join(err, saveErr)
	}
	f.config.Note("wrote " + f.file)
	return h, err
}

// recordOrAbandon is [live.Record], except that it returns at the second interrupt, with an error
// that says what is left behind. The recording then goes on until the process exits.
func recordOrAbandon(ctx context.Context, c live.Config, interrupts <-chan os.Signal) (*history.History, error) {
	type result struct {
		history *history.History
		err     error
	}
	done, creating := make(chan result, 1), make(chan string)
	c.Creating = func(topic string) { creating <- topic } // once abandoned, it creates no more
	go func() {
		h, err := live.Record(ctx, c)
		done <- result{h, err}
	}()

	var topics []string
	for seen := 0; seen < 2; {
		select {
		case r := <-done:
			return r.history, r.err
		case topic := <-creating:
			topics = append(topics, topic)
		case <-interrupts:
			seen++
		}
	}
	text := "interrupted again, so no history is saved"
	if len(topics) > 0 {
		if len(c.Faults) > 0 {
			text += ", and a fault's command may still be running"
		}
		text += "\n" + live.HowToDelete(topics)
	}
	return nil, errors.New(text)
}

// writeFileWith creates a file with what write writes.
func writeFileWith(path string, write func(io.Writer) error) error {
	file, err := os.Create(path)
	if err != nil {
		return err
	}
	return errors.Join(write(file), file.Close())
}

// judge prints the result of checking h, writes the report, and returns the verdict.
func (f *checkFlags) judge(out io.Writer, h *history.History, result *history.Verdict) (verdict, error) {
	v := verdict{what: describeHistory(h)}
	hintAtSeveralNodes(h, result.Violations)
	again := "narad-sim check " + report.ShellQuote(f.file)
	if f.report == "" {
		again += " --report failure.html"
	}
	if why := result.Inconclusive(); why != "" && len(result.Violations) == 0 {
		v.fail("", "the history proves nothing: "+why)
	}
	err := historyPage{Command: "check", Verdict: result}.judge(out, &v, again, f.report)
	return v, err
}

// describeHistory does not count moves as faults, because the recorder adds one for each partition
// that Narad has moved by itself.
func describeHistory(h *history.History) string {
	faults := 0
	for _, f := range h.Faults {
		if f.Kind != history.Move {
			faults++
		}
	}
	calls := humanize.Comma(int64(len(h.Calls))) + " " + english.PluralWord(len(h.Calls), "call", "")
	return calls + " and " + english.Plural(faults, "declared fault", "")
}

// hintAtSeveralNodes adds to the hints of the violations that have met a single node's downtime.
// Whoever has restarted the whole cluster may not know that the fault was taken for one node's.
func hintAtSeveralNodes(h *history.History, all []*history.Violation) {
	for _, v := range all {
		for _, f := range v.Faults {
			isRepeat := func(other history.Fault) bool { return other.Kind == f.Kind && other.Start == f.Start }
			first := slices.IndexFunc(v.Faults, isRepeat)
			isSingle := !slices.ContainsFunc(v.Faults[first+1:], isRepeat)
			if h.Nodes > 1 && live.TakesNodeDown(f.Kind) && f.Partitions == nil && isSingle {
				v.Hint += fmt.Sprintf("\n      a %s means one node; if several were down at once, use "+
					"--fault %[1]s:all=COMMAND, or a fault line for each", f.Kind)
				break
			}
		}
	}
}

// explainViolations tells the story of the first violation of each rule. One cause usually breaks a
// rule for many messages in the same way.
func explainViolations(out io.Writer, all []*history.Violation) {
	for _, v := range firstOfEachRule(all) {
		fmt.Fprintf(out, "%v\n%s", v, v.Story())
		if v.Hint != "" {
			fmt.Fprintln(out, "hint:", v.Hint)
		}
		fmt.Fprintln(out)
	}
}

func firstOfEachRule(all []*history.Violation) (first []*history.Violation) {
	seen := map[string]bool{}
	for _, v := range all {
		if !seen[v.Rule] {
			seen[v.Rule], first = true, append(first, v)
		}
	}
	return first
}
