package scenario

import (
	"cmp"
	"errors"
	"fmt"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"narad/engine"
	"narad/internal/textfile"
	"narad/server/declare/flagtext"
	"narad/server/declare/terms"
	"narad/sim"
	"narad/sim/internal/spell"
)

// Limits that keep a slip of the keyboard from exhausting the machine.
const (
	maxNodes     = 7
	maxRange     = 20_000
	maxSize      = 1 << 20
	maxJobs      = 50_000 // of all loads
	maxLoadBytes = 128 << 20
	maxConsumers = 1000
	maxDuration  = 30 * 24 * time.Hour
)

type parser struct {
	*Scenario
	subject  *Step // of an expect line
	joined   int   // nodes so far
	override Setting
}

func newParser(file string) *parser {
	storage := Storage{
		CommitInterval: time.Second, TickInterval: 100 * time.Millisecond, IdleAfter: 30 * time.Minute,
		ScrubInterval: 24 * time.Hour, FrameBytes: 1 << 20,
		SegmentBytes: 64 << 20, WALSegmentBytes: 64 << 20, LedgerEntries: 1 << 16, Preallocate: true,
	}
	return &parser{Scenario: &Scenario{File: file, Nodes: 1, Storage: storage, produced: map[string]*Step{}}}
}

// Parse parses the text of a scenario. file names it in messages.
func Parse(file, text string) (*Scenario, error) { return ParseWith(file, text, Setting{}) }

// ParseWith is like [Parse], but gives a flag another value on every line that can have it.
func ParseWith(file, text string, override Setting) (*Scenario, error) {
	decoded, err := textfile.Decode([]byte(text))
	if err != nil {
		return nil, fmt.Errorf("%s, %w", file, err)
	}
	// A comment must end at any line break, or it would swallow the steps after it.
	text = strings.NewReplacer("\r\n", "\n", "\r", "\n").Replace(string(decoded))
	p := newParser(file)
	if err := p.beginOverride(override); err != nil {
		return nil, err
	}
	for i, line := range strings.Split(text, "\n") {
		st := &Step{Line: i + 1, Count: 1}
		st.Partition = engine.AnyPartition
		if err := p.line(st, line); err != nil {
			return nil, p.Mistake(st, err)
		}
	}
	for _, st := range p.Steps {
		if err := p.checkFiles(st); err != nil {
			return nil, p.Mistake(st, err)
		}
		for _, e := range st.expects {
			if err := p.checkExpected(e); err != nil {
				return nil, p.Mistake(e.Step, err)
			}
		}
	}
	if len(p.Steps) == 0 {
		return nil, fmt.Errorf("%s has no steps", file)
	}
	if err := p.checkOverride(); err != nil {
		return nil, err
	}
	p.Seeds = cmp.Or(p.Seeds, p.defaultSeeds())
	return p.Scenario, nil
}

// jobsPerSeed is about how many jobs take as long to simulate as a scenario without a load.
const jobsPerSeed = 60

// defaultSeeds returns as many seeds as run in seconds. Even idle virtual time has a cost.
func (s *Scenario) defaultSeeds() int {
	seeds, budget := 200, 50*time.Hour
	if slices.ContainsFunc(s.Topics, func(t *Step) bool { return t.Spec.Replicas > 1 }) {
		seeds, budget = 20, time.Hour
	} else if s.Nodes > 1 {
		seeds, budget = 50, 5*time.Hour
	}
	length := time.Second + s.Horizon()
	for _, st := range s.Steps {
		if st.Word == "sleep" || st.Word == "load" {
			length += st.Duration
		}
	}
	seeds = min(seeds, int(budget/length))
	if jobs, _ := s.loads(); jobs > 0 {
		seeds = min(seeds, seeds*jobsPerSeed/jobs)
	}
	if s.Sweep != nil {
		seeds /= 10
	}
	return max(seeds, 2)
}

var (
	comment = regexp.MustCompile(`(^|\s)#.*`)
	token   = regexp.MustCompile(`"[^"]*"|'[^']*'|\S+`)
)

func (p *parser) line(st *Step, line string) error {
	st.Text = strings.TrimSpace(comment.ReplaceAllString(line, ""))
	line, st.Background = strings.CutSuffix(st.Text, " &")
	args := token.FindAllString(line, -1)
	for i := range args {
		args[i] = strings.Trim(args[i], `"'`)
	}
	if len(args) == 0 {
		return nil
	}
	st.Word, args = args[0], args[1:]
	if st.Word == "expect" {
		return p.expect(st, args)
	}
	w, err := lookUp(st.Word)
	if err != nil {
		return err
	}
	if args, err = p.flags(w, st, args); err != nil {
		return err
	}
	beginsAim := func(s string) bool { return s == "at" || s == "before" || s == "after" }
	if i := slices.IndexFunc(args, beginsAim); i >= 0 && w.kind == fault {
		if st.Aim, err = parseAim(args[i:]); err != nil {
			return err
		}
		args = args[:i]
	}
	if err := p.arguments(w, st, args); err != nil {
		return err
	}
	return p.add(w, st)
}

// flags sets the step's flags, and returns the other arguments. Unlike pflag's own parser, it takes
// -5m for an argument.
func (p *parser) flags(w word, st *Step, args []string) (rest []string, err error) {
	set := w.flagSet(p, st)
	if w.kind == request {
		set.Func("via", "", func(name string) error {
			if name == "all" {
				return errors.New("a request goes to one node")
			}
			return p.node(&st.Via, name)
		})
	}
	if w.kind == fault {
		set.DurationVar(&st.Within, "within", 0, "")
	}
	flagtext.Adapt(set)
	overridden := p.override.Word == w.name
	var known []string
	set.VisitAll(func(f *pflag.Flag) { known = append(known, "--"+f.Name) })
	for ; len(args) > 0; args = args[1:] {
		name, value, hasValue := strings.Cut(args[0], "=")
		if !strings.HasPrefix(name, "--") {
			rest = append(rest, args[0])
			continue
		}
		if err := spell.Check("flag", name, known); err != nil {
			return nil, err
		}
		f := set.Lookup(name[2:])
		switch {
		case hasValue:
		case f.NoOptDefVal != "":
			value = f.NoOptDefVal
		case len(args) == 1:
			return nil, fmt.Errorf("%s needs a value", name)
		default:
			args = args[1:]
			value = args[0]
		}
		if overridden && f.Name == p.override.Flag {
			continue
		}
		if err := setFlag(f, value); err != nil {
			return nil, err
		}
	}
	if overridden {
		err = setFlag(set.Lookup(p.override.Flag), p.override.Value)
	}
	return rest, err
}

func setFlag(f *pflag.Flag, value string) (err error) {
	switch f.Value.Type() {
	case "duration":
		if value != terms.Forever { // only the flags that know it accept it
			_, err = parseDuration(value)
		}
	case "int", "int64":
		_, err = parseCount(value)
	}
	if err = cmp.Or(err, f.Value.Set(value)); err != nil {
		return fmt.Errorf("--%s: %w", f.Name, err)
	}
	return nil
}

// arguments distributes args among the word's parameters, of which at most one is flexible.
func (p *parser) arguments(w word, st *Step, args []string) error {
	usage := fmt.Errorf("the line must read: %s", w.usage())
	params := strings.Fields(w.args)
	for i, param := range params {
		n := min(1, len(args))
		if strings.Contains(param, "...") {
			n = max(0, len(args)-len(params[i+1:]))
		}
		if n == 0 && param[0] != '[' {
			return usage
		}
		for _, arg := range args[:n] {
			if err := p.argument(st, strings.Trim(param, "[.]"), arg); err != nil {
				return err
			}
		}
		args = args[n:]
	}
	if len(args) > 0 {
		return usage
	}
	return nil
}

var validName = regexp.MustCompile(`^\w[\w.-]{0,99}$`)

func (p *parser) argument(st *Step, param, arg string) (err error) {
	switch param {
	case "NAME":
		st.Topic, st.Spec.Name = arg, arg
		if !validName.MatchString(arg) {
			return fmt.Errorf("%q cannot name a topic", arg)
		}
	case "TOPIC":
		return p.topicInto(&st.Topic)(arg)
	case "MESSAGE":
		return p.message(st, arg)
	case "NODE":
		return p.node(&st.Nodes, arg)
	case "FILE":
		st.Damage.File, err = parseFile(arg)
	case "COUNT":
		st.Count, err = parseCount(arg)
	case "DURATION":
		st.Duration, err = parseDuration(arg)
	case "OFFSET":
		length, back := strings.CutPrefix(arg, "-")
		if st.Duration, err = parseDuration(length); back {
			st.Duration = -st.Duration
		}
	}
	return err
}

func parseCount(s string) (int, error) {
	n, err := strconv.Atoi(s)
	if err != nil || n < 1 {
		return 0, fmt.Errorf("%q is not a positive number", s)
	}
	return n, nil
}

func parseDuration(s string) (time.Duration, error) {
	d, err := terms.ParseDuration(s)
	if err != nil || d < 0 || d > maxDuration {
		return 0, fmt.Errorf("%q is not a duration such as 300ms, 5s or 2h, up to %.0fh", s, maxDuration.Hours())
	}
	return d, nil
}

// topicInto returns a function that stores the name of a topic that an earlier line creates.
func (p *parser) topicInto(field *string) func(string) error {
	return func(name string) error {
		*field = name
		var known []string
		for _, t := range p.Topics {
			known = append(known, t.Topic)
		}
		if known == nil {
			return fmt.Errorf("unknown topic %q; create it first, with: topic %[1]s", name)
		}
		return spell.Check("topic", name, known)
	}
}

var nameRange = regexp.MustCompile(`^(\D*)(\d{1,9})\.\.(\D*)(\d{1,9})(?:/([1-9]\d{0,8}))?(#\d+)?$`)

// message adds the messages that arg names: a, m1..m9, or m1..m9/2 for every second one.
func (p *parser) message(st *Step, arg string) error {
	names := []string{arg}
	if m := nameRange.FindStringSubmatch(arg); m != nil && (m[3] == m[1] || m[3] == "") {
		from, _ := strconv.Atoi(m[2])
		to, _ := strconv.Atoi(m[4])
		stride, _ := strconv.Atoi(cmp.Or(m[5], "1"))
		if to < from || to-from >= maxRange {
			return fmt.Errorf("the range %s must have 1 to %d messages", arg, maxRange)
		}
		for names = nil; from <= to; from += stride {
			names = append(names, m[1]+strconv.Itoa(from)+m[6])
		}
	}
	st.Messages = append(st.Messages, names...)
	if st.Word == "expect" {
		return nil // a step in the background may get a message that a later line produces
	}
	return p.checkNames(st, names)
}

func (p *parser) checkNames(st *Step, names []string) error {
	for _, name := range names {
		switch {
		case !validName.MatchString(name) || strings.Contains(name, ".."):
			return fmt.Errorf("%q is neither a message's name nor a range such as m1..m9", name)
		case st.Word != "produce" && p.produced[name] == nil:
			return spell.Check("message", name, p.messages)
		}
	}
	return nil
}

var roles = map[string]Role{"all": All, "leader": Leader, "owner": Owner, "other": Other}

// node adds the node that arg selects: n2, all, leader, or owner or other with an optional
// :TOPIC/PARTITION.
func (p *parser) node(list *[]Node, arg string) error {
	var known []string
	for i := range p.Nodes + p.joined {
		known = append(known, fmt.Sprint("n", i+1))
	}
	name, of, _ := strings.Cut(arg, ":")
	n := Node{Role: roles[name], Index: slices.Index(known, name)}
	if p.Nodes == 1 && n.Index < 0 && (n.Role == Named || n.Role == Other) {
		return fmt.Errorf(`unknown node %q; there is only n1, unless the file begins with "nodes 3"`, name)
	}
	if err := spell.Check("node", name, append(known, "all", "leader", "owner", "other")); err != nil {
		return err
	}
	if n.Role == Owner || n.Role == Other {
		topic, partition, _ := strings.Cut(of, "/")
		if topic == "" && len(p.Topics) != 1 {
			return fmt.Errorf("say which topic, as in %s:orders or %[1]s:orders/0", name)
		} else if topic == "" {
			topic = p.Topics[0].Topic
		}
		if err := p.topicInto(&n.Of.Topic)(topic); err != nil {
			return err
		}
		index, err := strconv.ParseUint(cmp.Or(partition, "0"), 10, 16)
		if err != nil {
			return fmt.Errorf("%q is not the number of a partition", partition)
		}
		n.Of.Partition = int32(index)
		if err := p.checkPartition(n.Of); err != nil {
			return err
		}
	} else if of != "" {
		return fmt.Errorf("%s takes no topic; did you mean owner:%s?", name, of)
	}
	*list = append(*list, n)
	return nil
}

// Partitions returns the most partitions that a topic has at any step.
func (s *Scenario) Partitions(topic string) (n int) {
	for _, st := range s.Steps {
		if st.Topic == topic && st.Word == "grow" {
			n = max(n, st.Count)
		}
	}
	return max(n, s.Topic(topic).Spec.Partitions)
}

func (p *parser) checkPartition(k engine.Key) error {
	if n := p.Partitions(k.Topic); k.Partition < engine.AnyPartition || int(k.Partition) >= n {
		return fmt.Errorf("%s has no partition %d; its last is %d", k.Topic, k.Partition, n-1)
	}
	return nil
}

// add checks a parsed step against the earlier ones, and adds it.
func (p *parser) add(w word, st *Step) error {
	if w.kind == setting {
		return p.set(st)
	}
	p.Steps = append(p.Steps, st)
	if w.kind == request || st.Word == "restart" || st.Word == "join" {
		p.subject = st
	}
	switch {
	case st.Background && w.kind != request:
		return errors.New("only a request can run in the background")
	case p.Nodes == 1 && (slices.Contains(clusterWords, st.Word) || st.Remote):
		return errors.New(`this needs a cluster; begin the file with "nodes 3"`)
	case w.kind == request && len(st.Nodes) > 0 && st.Nodes[0].Role == All:
		return fmt.Errorf("%s takes one node", st.Word)
	case st.Word == "join":
		if p.joined++; p.Nodes+p.joined > maxNodes {
			return fmt.Errorf("a scenario has at most %d nodes, including those that have left", maxNodes)
		}
		return nil
	case w.kind == fault:
		return p.addFault(st)
	case st.Word == "topic":
		return p.addTopic(st)
	case st.Topic == "":
		return nil
	case p.Topic(st.Topic).Remote && st.Word != "drain":
		return errors.New("a topic in another cluster can only be drained")
	case st.Word == "move" && p.Topic(st.Topic).Spec.Replicas > 1:
		return errors.New("a replicated partition does not move; stop its owner to change the leader")
	case slices.Contains(linkWords, st.Word) && p.Topic(st.Topic).Parent == "":
		return fmt.Errorf("%s is no child; name a topic that has --parent", st.Topic)
	case st.Word == "fanout-only" && p.Topic(st.Topic).Parent != "":
		return fmt.Errorf("%s is a child; name its parent", st.Topic)
	case st.Word == "limit" && st.Patch == engine.TopicPatch{}:
		return errors.New("say which limit, such as --rate 10/s")
	case st.Word == "limit":
		spec := p.Topic(st.Topic).Spec.EditedWith(st.Patch)
		return cmp.Or(spec.CheckImplied(st.Patch), spec.Validate())
	case st.Word == "load":
		return p.addLoad(st)
	case st.Word == "produce":
		if err := p.addMessages(st); err != nil {
			return err
		}
	}
	return p.checkPartition(engine.Key{Topic: st.Topic, Partition: st.Partition})
}

func (p *parser) set(st *Step) error {
	s := p.Storage
	switch {
	case len(p.Steps) > 0:
		return fmt.Errorf("%s must come before the first step", st.Word)
	case st.Word == "seeds":
		p.Seeds = st.Count
	case st.Word == "nodes" && (st.Count == 2 || st.Count > maxNodes):
		return fmt.Errorf("a cluster has 3 to %d nodes", maxNodes)
	case st.Word == "nodes":
		p.Nodes = st.Count
	case st.Word == "disk" && (p.Disk.Latency > time.Second || p.Disk.IOPS < 100 || p.Disk.Throughput < 1e6):
		return errors.New("a disk has a latency of up to 1s, and at least 100 IOPS and 1000000 bytes per second")
	case min(s.CommitInterval, s.TickInterval) < 10*time.Millisecond || s.CommitInterval > time.Minute:
		return errors.New("the intervals must be from 10ms to 1m")
	case s.TickInterval > 100*time.Millisecond:
		return errors.New("the tick interval must be at most 100ms")
	case s.ScrubInterval < time.Second:
		return errors.New("the scrub interval must be at least 1s")
	case s.FrameBytes < 1 || s.FrameBytes > 128<<20:
		return errors.New("a frame must have from 1 byte to 128 MiB")
	case min(s.SegmentBytes, s.WALSegmentBytes) < 4096 || s.LedgerEntries < 8:
		return errors.New("a file needs at least 4096 bytes, and a ledger 8 entries")
	}
	return nil
}

func isRemote(t *Step) bool { return t.Remote }

func (p *parser) addFault(st *Step) error {
	op := st.Calls.Op
	if a := st.Aim; a != nil && a.Point == "" {
		if st.Calls != (Calls{}) {
			return errors.New("the aim already names the operation; remove --op and --file")
		}
		op = a.Calls.Op
	}
	switch {
	case st.Fault != sim.NoFault && op != sim.OpAny && !st.Fault.Strikes(op):
		return fmt.Errorf("a %v cannot fail with that error", op)
	case st.Within > 0 && (st.Aim == nil || st.Aim.Nth == 0):
		return errors.New(`--within needs an aim, without "each"`)
	case st.Remote && !slices.ContainsFunc(p.Topics, isRemote):
		return errors.New("no topic has --remote")
	case st.Damage.Message != "" && st.Damage.Byte != nil:
		return errors.New("use either --message or --byte")
	case st.Word == "revert" && !p.Has("backup"):
		return errors.New(`this needs an earlier line "backup"`)
	case st.Aim == nil && p.Nodes > 1 && len(st.Nodes) == 0 && !st.Remote && st.Word != "depose":
		return errors.New("say which node: n1, owner, other, leader or all")
	case st.Aim == nil || st.Aim.Nth > 0:
	case p.Sweep != nil:
		return fmt.Errorf(`only one fault can have "each", and line %d has it`, p.Sweep.Line)
	default:
		p.Sweep = st
	}
	return nil
}

func (p *parser) addTopic(st *Step) error {
	s := &st.Spec
	*s = s.With(st.Patch).NewWith(engine.TopicPatch{Partitions: &s.Partitions})
	s.DurableLeases = s.DurableLeases || s.Ordered
	s.Tracked = s.IsTracked()
	first := p.Topic(st.Topic)
	switch {
	case s.Replicas > p.Nodes:
		return errors.New(`three copies need three nodes; begin the file with "nodes 3"`)
	case st.Parent == "" && (st.Remote || st.Delay > 0):
		return errors.New("--delay and --remote need --parent; to delay a message, use produce --delay")
	case st.Remote && (st.Delay > 0 || slices.ContainsFunc(p.Topics, isRemote)):
		return errors.New("a scenario can have one remote child, without a delay")
	case first == nil:
		p.Topics = append(p.Topics, st)
	case !reflect.DeepEqual(first.Spec, *s) || first.Parent != st.Parent || first.Delay != st.Delay:
		return fmt.Errorf("a topic that is created again needs the flags of line %d", first.Line)
	}
	return s.Validate()
}

// loads returns the jobs of all loads, and their bytes.
func (s *Scenario) loads() (jobs int, bytes int64) {
	for _, st := range s.Steps {
		jobs += st.Jobs()
		bytes += int64(st.Jobs()) * int64(st.Size)
	}
	return jobs, bytes
}

func (p *parser) addLoad(st *Step) error {
	const maxBatch = min(engine.MaxProduceBatch, engine.MaxConsumeBatch)
	switch jobs, bytes := p.loads(); {
	case st.Load.Rate > maxJobs || jobs > maxJobs || bytes > maxLoadBytes:
		return fmt.Errorf("the loads of a scenario have at most %d jobs and %d MiB; lower the rate or the duration",
			maxJobs, maxLoadBytes>>20)
	case st.Jobs() == 0:
		return errors.New("the load is over before its first job; raise the rate or the duration")
	case st.Load.Batch > maxBatch:
		return fmt.Errorf("a batch has at most %d jobs", maxBatch)
	}
	return p.addMessages(st)
}

func (p *parser) addMessages(st *Step) error {
	switch {
	case st.Size > maxSize:
		return fmt.Errorf("a message has at most %d bytes", maxSize)
	case p.Topic(st.Topic).Parent != "":
		return errors.New("in a scenario, a child gets its messages only from its parent")
	}
	for _, name := range st.Messages {
		switch first := p.produced[name]; {
		case first == nil:
			p.produced[name] = st
			p.messages = append(p.messages, name)
		case first.Topic != st.Topic || first.Attributes != st.Attributes:
			return fmt.Errorf("this retries %s, so it needs the topic and the flags of line %d", name, first.Line)
		}
	}
	return nil
}
