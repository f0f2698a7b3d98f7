package scenario

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"narad/engine"
	"narad/internal/metastore"
	"narad/server/declare/flagtext"
	"narad/server/declare/terms"
	"narad/sim"
	"narad/sim/internal/spell"
)

// word describes the lines that begin with it. This table drives both the parser and [Reference].
type word struct {
	name  string
	args  string // see parser.argument; brackets make one optional, and dots repeat it
	kind  kind
	about string
	flags func(*parser, *pflag.FlagSet, *Step)
}

type kind int

const (
	setting kind = iota // applies to the whole file
	request             // goes to one node
	fault               // can be aimed
	control
)

var words = []word{
	{"nodes", "COUNT", setting, "Run a cluster, whose nodes are n1, n2 and so on. The default is one node.", nil},
	{"seeds", "COUNT", setting, "Run this many seeds, unless the command line has --seeds.", nil},
	{"storage", "", setting, "Change the storage settings of every node.", storageFlags},
	{"disk", "", setting,
		"Give every node a cloud volume. The defaults are those of narad-bench --volume.", diskFlags},

	{"topic", "NAME", request, "Create a topic.", topicFlags},
	{"produce", "TOPIC MESSAGE...", request,
		"Send messages, in one batch for each 100. Naming a message again is a retry.", produceFlags},
	{"consume", "TOPIC [COUNT]", request,
		"Lease messages until there are COUNT (default 1), or the wait is over.", consumeFlags},
	{"ack", "MESSAGE...", request, "Ack messages, one after another.", settleFlags},
	{"nack", "MESSAGE...", request, "Give messages back as failed.", nackFlags},
	{"release", "MESSAGE...", request, "Give messages back without a failure.", nackFlags},
	{"reject", "MESSAGE...", request, "Send messages to the dead-letter topic.", settleFlags},
	{"extend", "MESSAGE...", request, "Renew the leases of messages.", extendFlags},
	{"drain", "TOPIC", request, "Consume and ack until nothing more comes.", drainFlags},
	{"load", "TOPIC DURATION", request,
		"Produce jobs at a steady rate, while consumers ack them. Errors do not stop it.", loadFlags},
	{"redrive", "TOPIC", request, "Send a topic's dead letters back to where they failed.", nil},
	{"grow", "TOPIC COUNT", request, "Raise a topic's number of partitions to COUNT.", nil},
	{"limit", "TOPIC", request, "Change the limits of a topic. The final drain removes them.", limitFlags},
	{"fanout-only", "TOPIC", request,
		"Let a topic finish the messages that its children have. The final drain turns that off.", fanoutOnlyFlags},
	{"pause-child", "TOPIC", request, "Stop copying to a child, until resume-child or the final drain.", nil},
	{"resume-child", "TOPIC", request, "Let a paused child catch up.", nil},
	{"detach", "TOPIC", request, "End a child's link, even if the child is behind.", nil},
	{"purge", "TOPIC", request, "Remove all messages of a topic.", nil},
	{"delete", "TOPIC", request, "Delete a topic.", nil},
	{"move", "TOPIC NODE", request, "Begin to move a partition to a node.", moveFlags},
	{"abort-move", "TOPIC", request, "Cancel the move of a partition.", moveFlags},
	{"decommission", "NODE", request,
		"Begin to retire a node. Once the cluster has removed it, it is down for good.", nil},
	{"cancel-decommission", "NODE", request, "Keep a node that is being retired.", nil},
	{"forget", "NODE", request, "Remove a dead node without waiting for it, if three others stay.", nil},

	{"crash", "[NODE...]", fault, "Kill the process. What it has written stays in the page cache.", nil},
	{"power-loss", "[NODE...]", fault,
		"Kill the process. Each seed keeps another part of what was not synced.", powerFlags},
	{"stop", "[NODE...]", fault, "Stop the process gracefully.", nil},
	{"lose-disk", "[NODE...]", fault, "Cut the power, and replace the disk with an empty one.", nil},
	{"fail-disk", "[NODE...]", fault,
		"Fail file operations until heal. If aimed at an operation, fail only that one.", failFlags},
	{"fill-disk", "[NODE...]", fault, "Leave no free space until heal.", fillFlags},
	{"hang-disk", "[NODE...] DURATION", fault, "Block every file operation until this time has passed.", nil},
	{"slow-disk", "[NODE...] DURATION", fault,
		"Make each sync take this long until heal. If aimed at an operation, delay only that one.", nil},
	{"cut", "[NODE...]", fault,
		"Cut the first node off from the others named, or else from all, until heal.", cutFlags},
	{"split", "NODE...", fault, "Cut these nodes off from the rest, but not from each other, until heal.", nil},
	{"disconnect", "[NODE...]", fault, "Reset the connections to all other nodes, once.", nil},
	{"slow-network", "[NODE...] DURATION", fault,
		"Delay what the node sends by up to this long, until heal.", networkFlags},
	{"lag", "[NODE...]", fault, "Keep the node from applying changes of the metadata until heal.", nil},
	{"depose", "", fault, "Make the leader of the metadata step down.", nil},
	{"pause", "[NODE...] DURATION", fault, "Freeze the process for this long. The scenario goes on.", nil},
	{"skew", "[NODE...] OFFSET", fault, "Step the wall clock, such as by +1h or -5m.", nil},
	{"flip-bit", "[NODE...] FILE", fault, "Flip one bit of a file. A running process goes on.", byteFlags},
	{"bad-sector", "[NODE...] FILE", fault,
		"Make 4 KiB of a file unreadable until they are rewritten. A running process goes on.", byteFlags},
	{"zero-sector", "[NODE...] FILE", fault, "Kill the process, and zero 512 bytes of a file.", byteFlags},
	{"truncate", "[NODE...] FILE", fault, "Kill the process, and cut a file short.", byteFlags},
	{"repeat-tail", "[NODE...] FILE", fault, "Kill the process, and append a file's end to it again.", byteFlags},
	{"remove", "[NODE...] FILE", fault, "Kill the process, and remove a file or directory.", damageFlags},
	{"revert", "[NODE...] FILE", fault,
		"Kill the process, and put back a topic's file or directory from the last backup.", damageFlags},
	{"revert-metadata", "[NODE...]", fault,
		"Kill the process, and take its copy of the cluster's metadata back to an earlier state.", nil},

	{"join", "", control, "Start a new node, which gets the next name and a share of the partitions.", nil},
	{"backup", "[NODE...]", control, "Copy what is durable on each disk, for revert.", nil},
	{"restart", "[NODE...]", control,
		"Start the nodes that are down. If none is, or a running one is named, stop it gracefully first.", nil},
	{"heal", "", control, "End the faults that last until heal. Nodes stay down, and files damaged.", nil},
	{"sleep", "DURATION", control, "Let virtual time pass.", nil},
	{"wait", "", control,
		"Wait for the steps that end in &, and up to a minute each for aims, and nodes that join or leave.", nil},
}

// FaultWords lists the words that inject a fault.
func FaultWords() (names []string) {
	for _, w := range words {
		if w.kind == fault {
			names = append(names, w.name)
		}
	}
	return names
}

// synonyms are what people try first.
var synonyms = map[string]string{
	"kill": "crash", "start": "restart", "reboot": "restart", "partition": "cut", "isolate": "cut",
	"wipe": "lose-disk", "send": "produce", "pub": "produce", "publish": "produce", "sub": "consume",
	"receive": "consume", "freeze": "pause", "clock": "skew", "set": "storage", "assert": "expect",
	"cluster": "nodes", "disk-full": "fill-disk", "full-disk": "fill-disk", "create": "topic",
	"corrupt": "flip-bit", "damage": "flip-bit", "rm": "remove", "restore": "revert",
	"add-node": "join", "leave": "decommission", "remove-node": "decommission", "elect": "depose",
}

// clusterWords make no sense for a single node.
var clusterWords = []string{
	"move", "abort-move", "join", "decommission", "cancel-decommission", "forget",
	"cut", "split", "disconnect", "slow-network", "lag", "depose", "revert-metadata",
}

// linkWords act on the link of a local child.
var linkWords = []string{"pause-child", "resume-child", "detach"}

func lookUp(name string) (word, error) {
	names := []string{"expect"}
	for _, w := range words {
		if w.name == name {
			return w, nil
		}
		names = append(names, w.name)
	}
	if meant, found := synonyms[name]; found {
		return word{}, fmt.Errorf("unknown word %q; did you mean %q?", name, meant)
	}
	return word{}, fmt.Errorf(`%w ("narad-sim run --help" lists them)`, spell.Check("word", name, names))
}

func (w word) usage() string { return strings.TrimSpace(w.name + " " + w.args) }

func (w word) flagSet(p *parser, st *Step) *pflag.FlagSet {
	f := pflag.NewFlagSet(w.name, pflag.ContinueOnError)
	f.SortFlags = false
	if w.flags != nil {
		w.flags(p, f, st)
	}
	return f
}

func storageFlags(p *parser, f *pflag.FlagSet, _ *Step) {
	s := &p.Storage
	f.DurationVar(&s.CommitInterval, "commit-interval", s.CommitInterval, "how often acks are synced")
	f.DurationVar(&s.TickInterval, "tick-interval", s.TickInterval, "how often acks go to the page cache")
	f.DurationVar(&s.IdleAfter, "idle-after", s.IdleAfter, "when an unused partition is closed")
	f.DurationVar(&s.ScrubInterval, "scrub-interval", s.ScrubInterval, "how often a node looks for damage")
	f.Int64Var(&s.SegmentBytes, "segment-bytes", s.SegmentBytes, "size of a partition's files")
	f.IntVar(&s.FrameBytes, "frame-bytes", s.FrameBytes, "size at which a commit is split into frames")
	f.Int64Var(&s.WALSegmentBytes, "wal-segment-bytes", s.WALSegmentBytes, "size of the WAL's files")
	f.BoolVar(&s.Preallocate, "wal-prealloc", s.Preallocate, "preallocate the WAL's files")
	f.IntVar(&s.LedgerEntries, "ledger-entries", s.LedgerEntries, "delayed messages kept in memory")
	f.BoolVar(&s.Zstd, "zstd", s.Zstd, "compress the partitions' logs")
}

func diskFlags(p *parser, f *pflag.FlagSet, _ *Step) {
	if p.Disk == nil {
		p.Disk = &Disk{Latency: time.Millisecond, IOPS: 3000, Throughput: 125e6}
	}
	d := p.Disk
	f.DurationVar(&d.Latency, "latency", d.Latency, "the time of each request")
	f.IntVar(&d.IOPS, "iops", d.IOPS, "the most requests per second")
	f.Int64Var(&d.Throughput, "throughput", d.Throughput, "the most `bytes` per second")
}

func loadFlags(_ *parser, f *pflag.FlagSet, st *Step) {
	st.Timeout, st.Load.Consumers = time.Minute, 8
	f.IntVar(&st.Load.Rate, "rate", 100, "jobs per second")
	f.IntVar(&st.Size, "size", 100, "bytes of each job")
	f.IntVar(&st.Load.Batch, "batch", 1, "jobs in each produce, and the most in each consume and ack")
	f.IntVar(&st.Load.Keys, "keys", 0, "give the produces this many keys in turn, as an ordered topic needs")
	f.Func("consumers", "their `number`, which may be 0 (default 8)", func(arg string) (err error) {
		n := &st.Load.Consumers
		if *n, err = strconv.Atoi(arg); err != nil || *n < 0 || *n > maxConsumers {
			return fmt.Errorf("%q is not a number from 0 to %d", arg, maxConsumers)
		}
		return nil
	})
}

func topicFlags(p *parser, f *pflag.FlagSet, st *Step) {
	s := &st.Spec
	f.IntVar(&s.Partitions, "partitions", 1, "number of partitions")
	f.IntVar(&s.Replicas, "replicas", 1, "copies of each message, 1 or 3")
	f.DurationVar(&s.Visibility, "visibility", 30*time.Second, "length of a lease")
	f.DurationVar(&s.Retention, "retention", 0, "how long messages are kept, at least 1h (default forever)")
	flagtext.ZeroIs(f, "retention", terms.Forever)
	f.IntVar(&s.MaxInFlight, "max-in-flight", 1024, "leases per partition")
	f.IntVar(&s.MaxAckedAhead, "max-acked-ahead", 1024, "acks above an unacked message")
	f.BoolVar(&s.DeleteAcked, "delete-acked", false, "free the space of acked messages")
	f.BoolVar(&s.Tracked, "tracked", false, "allow IDs and delays, and count deliveries")
	f.BoolVar(&s.Expire, "expire", false, "let the retention remove open messages of a tracked topic")
	f.DurationSliceVar(&s.Backoff, "backoff", nil, "`delays` after failures, such as 1s,1m")
	f.IntVar(&s.MaxDeliveries, "max-deliveries", 0, "failures that make a dead letter")
	f.Func("dead-letter", "the `topic` for dead letters", p.topicInto(&s.DeadLetterTopic))
	f.DurationVar(&s.DedupWindow, "dedup-window", 0, "how long an ID is remembered (default 10m)")
	f.IntVar(&s.DedupRecords, "dedup-records", 0, "and for how many records (default 100000)")
	f.BoolVar(&s.DurableLeases, "durable-leases", false, "store leases, in the same way as acks")
	f.BoolVar(&s.Ordered, "ordered", false, "deliver each key in order")
	f.BoolVar(&s.FanoutOnly, "fanout-only", false, "deliver nothing, and finish what the children have")
	limitFlags(p, f, st)
	f.Func("parent", "copy the messages of this `topic`", p.topicInto(&st.Parent))
	f.DurationVar(&st.Delay, "delay", 0, "with --parent: copy them this much later")
	f.BoolVar(&st.Remote, "remote", false, "with --parent: the topic is in another cluster")
}

func limitFlags(_ *parser, f *pflag.FlagSet, st *Step) {
	p := &st.Patch
	f.Func("concurrency", "the `number` of leases in the whole topic; 0 is any", parseInto(&p.Concurrency, strconv.Atoi))
	f.Func("rate", "the topic's `pace`, such as 10/s, or none", parseInto(&p.Rate, metastore.ParseRate))
	f.Func("burst", "the idle `time` that a rate saves up (default 100ms)", parseInto(&p.Burst, time.ParseDuration))
	f.BoolFunc("fair", "let keys take turns; =false ends that", parseInto(&p.Fair, strconv.ParseBool))
	f.Func("key-concurrency", "the `number` of leases of each key; 0 is any", parseInto(&p.KeyConcurrency, strconv.Atoi))
	f.Func("key-rate", "each key's `pace`, or none", parseInto(&p.KeyRate, metastore.ParseRate))
	f.Func("weights", "longer `turns` for some keys, such as a=3,b=2", parseInto(&p.Weights, parseWeights))
	f.Func("max-size", "the `bytes` at which produces are refused; 0 is any", parseInto(&p.MaxSizeBytes, parseInt64))
}

func fanoutOnlyFlags(_ *parser, f *pflag.FlagSet, st *Step) {
	f.BoolVar(&st.Off, "off", false, "give the topic back to its consumers instead")
}

func parseInt64(arg string) (int64, error) { return strconv.ParseInt(arg, 10, 64) }

func parseWeights(arg string) (map[string]int, error) {
	byKey := map[string]int{}
	for pair := range strings.SplitSeq(arg, ",") {
		key, weight, _ := strings.Cut(pair, "=")
		if byKey[key], _ = strconv.Atoi(weight); byKey[key] == 0 {
			return nil, metastore.ErrWeights
		}
	}
	return byKey, nil
}

// parseInto returns a flag's function that sets a field of a patch.
func parseInto[T any](field **T, parse func(string) (T, error)) func(string) error {
	return func(arg string) error {
		v, err := parse(arg)
		*field = &v
		return err
	}
}

func produceFlags(_ *parser, f *pflag.FlagSet, st *Step) {
	f.StringVar(&st.Key, "key", "", "the messages' key")
	f.Int32Var(&st.Partition, "partition", engine.AnyPartition, "their partition, from 0; -1 is any")
	f.DurationVar(&st.Delay, "delay", 0, "deliver them this much later")
	f.BoolVar(&st.WithID, "with-id", false, "use each name as an ID, so that a retry is recognized")
	f.IntVar(&st.Size, "size", 0, "pad each to this many bytes")
	f.DurationVar(&st.Timeout, "timeout", time.Minute, "when the client gives up")
}

func consumeFlags(_ *parser, f *pflag.FlagSet, st *Step) {
	f.DurationVar(&st.Wait, "wait", 5*time.Second, "how long to wait in all")
	f.Int32Var(&st.Partition, "partition", engine.AnyPartition, "ask only this partition; -1 is any")
	f.DurationVar(&st.Visibility, "visibility", 0, "length of the leases, in a tracked topic")
}

func drainFlags(_ *parser, f *pflag.FlagSet, st *Step) {
	f.DurationVar(&st.Wait, "wait", 0, "the silence that ends it (default: outlast all leases and delays)")
}

func settleFlags(p *parser, f *pflag.FlagSet, st *Step) {
	f.IntVar(&st.Delivery, "delivery", 0, "use the handle of the nth delivery (default: the latest)")
	f.Func("topic", "count only deliveries from this `topic`", p.topicInto(&st.Topic))
}

func nackFlags(p *parser, f *pflag.FlagSet, st *Step) {
	f.DurationVar(&st.Delay, "delay", 0, "wait before the next delivery, in a tracked topic")
	settleFlags(p, f, st)
}

func extendFlags(p *parser, f *pflag.FlagSet, st *Step) {
	f.DurationVar(&st.Visibility, "visibility", 0, "the new length, in a tracked topic")
	settleFlags(p, f, st)
}

func moveFlags(_ *parser, f *pflag.FlagSet, st *Step) {
	f.Int32Var(&st.Partition, "partition", 0, "the partition (default 0)")
}

func powerFlags(_ *parser, f *pflag.FlagSet, st *Step) {
	f.BoolVar(&st.Torn, "torn", false, "always keep only some of the 512-byte sectors of a write")
}

var diskErrors = map[string]sim.Fault{
	"eio": sim.FailEIO, "enospc": sim.FailNoSpace, "short-write": sim.ShortWrite,
	"sync-lost": sim.SyncLost, "fsyncgate": sim.SyncVisible,
}

func failFlags(_ *parser, f *pflag.FlagSet, st *Step) {
	st.Fault = sim.FailEIO
	f.Func("op", "fail only this `operation`, such as sync or read", st.Calls.setOp)
	f.Func("file", "fail only on this `file`", st.Calls.setFile)
	f.Func("error", "the `kind`: eio (default), enospc, short-write, sync-lost or fsyncgate",
		func(name string) error {
			st.Fault = diskErrors[name]
			return spell.Check("error", name, slices.Sorted(maps.Keys(diskErrors)))
		})
}

func fillFlags(_ *parser, f *pflag.FlagSet, st *Step) {
	f.Int64Var(&st.Leave, "leave", 0, "leave this many bytes; a member wants 1 MiB")
}

func networkFlags(_ *parser, f *pflag.FlagSet, st *Step) {
	f.BoolVar(&st.Flaky, "flaky", false, "also reset its connections often")
}

func damageFlags(_ *parser, f *pflag.FlagSet, st *Step) {
	f.BoolVar(&st.Damage.All, "all", false, "every file that matches, instead of one")
}

func byteFlags(p *parser, f *pflag.FlagSet, st *Step) {
	f.Func("message", "where the message with this `name` is stored", func(name string) error {
		st.Damage.Message = name
		return p.checkNames(st, []string{name})
	})
	f.Func("byte", "at this `offset`, from 0", func(arg string) error {
		at, err := strconv.Atoi(arg)
		if st.Damage.Byte = &at; err != nil || at < 0 {
			return fmt.Errorf("%q is not an offset", arg)
		}
		return nil
	})
	damageFlags(p, f, st)
}

func cutFlags(_ *parser, f *pflag.FlagSet, st *Step) {
	f.BoolVar(&st.OneWay, "one-way", false, "drop only what the first node sends")
	f.BoolVar(&st.Remote, "remote", false, "cut off the cluster of the remote child instead")
}

var headings = [...]string{
	setting: "Settings",
	request: "Requests. Each takes --via NODE, and otherwise goes to any healthy node.",
	fault: `Faults. Each may end in an aim: at|before [2nd|each] "POINT" | OPERATION [of FILE]
With --within DURATION, an aim that has not fired by then is dropped.`,
	control: "Recovery and time",
}

// Reference describes every word and its flags, as plain text.
func Reference() string {
	var b strings.Builder
	for i, w := range words {
		if i == 0 || w.kind != words[i-1].kind {
			fmt.Fprintf(&b, "%s\n\n", headings[w.kind])
		}
		flags := w.flagSet(newParser(""), &Step{}).FlagUsages()
		fmt.Fprintf(&b, "  %s\n    %s\n%s\n", w.usage(), w.about, strings.ReplaceAll(flags, " (default [])", ""))
	}
	b.WriteString(`Expectations, about the last request, restart or join. "expect sometimes ..." needs only one run.` + "\n\n")
	for _, c := range claims {
		fmt.Fprintf(&b, "  expect %-26s%s\n", c.name+" "+c.args, c.about)
	}
	fmt.Fprintf(&b, "  expect %-26s%s\n", "... in TOPIC or TOPIC", "about the last consume or drain of each, together")
	fmt.Fprintf(&b, "  expect %-26s%s\n", "STATUS [or STATUS]...", strings.Join(statuses, ", "))
	return b.String()
}
