package main

import (
	"bytes"
	"errors"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/client"
	"narad/internal/testutil/testcluster"
	"narad/internal/testutil/testsize"
)

// TestIncidents has an operator who has read no documentation recover real clusters. She runs only
// the commands that the program prints, and ends by salvaging. Consumers must then get every
// accepted message that any disk still had.
func TestIncidents(t *testing.T) {
	testsize.Require(t, testsize.Long)
	var all sync.WaitGroup // clusters mostly wait, so t.Parallel would allow too few at a time
	defer all.Wait()
	for _, s := range []struct {
		name   string
		nodes  int
		happen func(*incident)
		steps  []string // some of the commands that it must take, in order
	}{
		{"a lost disk", 3, loseOneDisk, nil},
		{"two lost disks of three", 3, loseTwoDisks, []string{"cluster recover --data-dir"}},
		{"two lost disks of five", 5, loseTwoDisks, []string{"cluster recover"}},
		{"a corrupt last copy", 3, corruptLastCopy, []string{"cluster recover --data-dir"}},
		{"a damaged ledger", 3, damageLedger, []string{"repair"}},
		{"a restore from backup", 3, restoreBackup, []string{"cluster restored", "topic add later", "salvage"}},
		{"an undeclared restore", 3, restoreUndeclared, []string{"cluster recover", "cluster restored", "salvage"}},
	} {
		all.Go(func() {
			t.Run(s.name, func(t *testing.T) {
				c := newIncident(t, s.nodes)
				s.happen(c)
				c.operate()
				c.salvage()
				c.account()
				require.Regexp(t, "(?s)narad "+strings.Join(s.steps, ".*narad "), strings.Join(c.ran, "\n"))
			})
		})
	}
}

func loseOneDisk(c *incident) {
	c.traffic(c.Nodes...)
	c.lose(c.Nodes[2])
	c.traffic(c.Nodes[:2]...)
	c.takeStock()
	require.Subset(c.t, c.owed, c.sent["orders"]) // REP-02
}

// The last copy of some partitions misses the newest messages.
func loseTwoDisks(c *incident) {
	last := c.Nodes[0]
	c.traffic(c.Nodes...)
	require.NoError(c.t, last.Kill())
	c.traffic(c.Nodes[1:]...)
	c.lose(c.Nodes[1:3]...)
	c.takeStock()
	require.NoError(c.t, last.Start())
}

func corruptLastCopy(c *incident) {
	last := c.Nodes[0]
	c.traffic(c.Nodes...)
	rotten := c.sent["orders"][1]
	log := c.awaitFile(last, "p00001/*.log")
	at := -1
	c.until(func() error { // so that the frame has no other message
		b, err := os.ReadFile(log)
		at = bytes.Index(b, []byte(rotten))
		return errors.Join(err, unless(at >= 0, "the message is not in "+log))
	})
	c.lose(c.Nodes[2])
	c.traffic(c.Nodes[:2]...)
	require.NoError(c.t, last.Kill()) // the newest message is probably only in its Raft log
	c.lose(c.Nodes[1])
	flipByte(c.t, log, int64(at))
	c.takeStock()
	// Its bytes may linger in a part of the Raft log that is no longer in use.
	c.owed = slices.DeleteFunc(c.owed, func(payload string) bool { return payload == rotten })
	require.NoError(c.t, last.Start())
}

func damageLedger(c *incident) {
	n := c.Nodes[0]
	c.traffic(c.Nodes...)
	own := c.plain[n]
	c.until(func() error { // a failure gives the ledger something to remember
		m, err := c.at(n).Consume(c.t.Context(), "jobs", client.ConsumeOptions{Partition: &own})
		if err != nil {
			return err
		}
		return c.at(n).Nack(c.t.Context(), "jobs", m.Handle)
	})
	require.NoError(c.t, n.Stop())
	journals, err := filepath.Glob(filepath.Join(dataDirOf(n), "topics/jobs/p*/ledger"))
	require.NoError(c.t, err)
	damageJournal(c.t, filepath.Dir(journals[0]))
	c.takeStock()
	require.Len(c.t, c.owed, len(c.sent["orders"])+len(c.sent["jobs"]))
	c.start(n)
	c.until(func() error { // the node meets the damage at the latest when a consumer comes
		_, err := c.at(n).Consume(c.t.Context(), "jobs", client.ConsumeOptions{Partition: &own})
		return unless(statusIn(err) == 500, err)
	})
}

// The cluster is rebuilt from the backup of one node. Then a disk turns up that has later messages,
// and a topic that the backup lacks.
func restoreBackup(c *incident) {
	saved, found := c.Nodes[0], c.Nodes[1]
	mislaid := filepath.Join(found.Dir, "mislaid")
	c.traffic(c.Nodes...)
	c.backUp(saved)
	c.create(found, "later", 3)
	c.produce(found, "later", c.partitionOf(found, "later"))
	c.restore(saved)
	c.traffic(c.Nodes[1:]...)
	require.NoError(c.t, found.Kill()) // the newest message is probably only in its Raft log
	require.NoError(c.t, os.Rename(dataDirOf(found), mislaid))
	c.lose(c.Nodes[1:]...)
	c.takeStock()
	require.Subset(c.t, c.owed, slices.Concat(c.sent["orders"], c.sent["later"]))
	require.NoError(c.t, saved.Start())
	c.operate()

	c.destroy(found)
	require.NoError(c.t, os.Rename(mislaid, dataDirOf(found)))
	require.NoError(c.t, found.Start())
	_, err := found.Process().Wait()
	require.NoError(c.t, err)
}

// Two nodes are started from backups as if nothing had happened, while the third is down.
func restoreUndeclared(c *incident) {
	intact, restored := c.Nodes[0], c.Nodes[1:]
	c.traffic(c.Nodes...)
	for _, n := range restored {
		c.backUp(n)
	}
	c.create(intact, "later", 3)
	c.traffic(c.Nodes...)
	require.NoError(c.t, intact.Kill())
	for _, n := range restored {
		c.restore(n)
	}
	c.start(restored...)
	c.create(restored[0], "fork", 3)
	c.traffic(restored...)
	c.takeStock()
	require.NoError(c.t, intact.Start())
}

func (c *incident) backUp(n *testcluster.Node) {
	require.NoError(c.t, n.Stop())
	require.NoError(c.t, os.CopyFS(filepath.Join(n.Dir, "backup"), os.DirFS(dataDirOf(n))))
	c.start(n)
	c.healthy(n)
}

// restore kills a node, and replaces its data directory with the backup.
func (c *incident) restore(n *testcluster.Node) {
	c.destroy(n)
	require.NoError(c.t, os.Rename(filepath.Join(n.Dir, "backup"), dataDirOf(n)))
}

// incident is a cluster with the replicated topic "orders" and the tracked topic "jobs", and what
// its operator knows and has done.
type incident struct {
	*processes
	plain map[*testcluster.Node]int // each node's partition of jobs
	lost  []*testcluster.Node       // those that have lost their disks, and are not started yet
	ran   []string                  // command lines
	owed  []string                  // the payloads that consumers must get
}

func newIncident(t *testing.T, nodes int) *incident {
	c := &incident{processes: newReplicated(t, nodes), plain: map[*testcluster.Node]int{}}
	c.create(c.Nodes[0], "jobs", nodes)
	c.command(c.Nodes[0], "topic edit jobs --tracked", exitOK, "")
	for _, n := range c.Nodes {
		c.plain[n] = c.partitionOf(n, "jobs")
	}
	return c
}

// traffic produces to every partition of orders, and to the nodes' partitions of jobs. Each of those
// messages goes straight to its owner, so that no other node's WAL has its bytes.
func (c *incident) traffic(nodes ...*testcluster.Node) {
	for _, n := range nodes {
		c.produce(n, "jobs", c.plain[n])
	}
	c.produce(nodes[0], "orders", sixPartitions...)
}

func (c *incident) lose(nodes ...*testcluster.Node) {
	for _, n := range nodes {
		c.destroy(n)
	}
	c.lost = append(c.lost, nodes...)
}

// takeStock sets c.owed to the accepted messages whose bytes are in any file. It knows no format,
// so it does not share the mistakes of the commands.
func (c *incident) takeStock() {
	unseen := slices.Concat(slices.Collect(maps.Values(c.sent))...)
	search := func(path string, e fs.DirEntry, err error) error {
		var b []byte
		if err == nil && !e.IsDir() && e.Name() != "reserve" {
			b, err = os.ReadFile(path)
		}
		unseen = slices.DeleteFunc(unseen, func(payload string) bool {
			found := bytes.Contains(b, []byte(payload))
			if found {
				c.owed = append(c.owed, payload)
			}
			return found
		})
		if errors.Is(err, fs.ErrNotExist) { // a running node has removed it
			return nil
		}
		return err
	}
	require.NoError(c.t, filepath.WalkDir(filepath.Dir(c.Nodes[0].Dir), search))
	c.t.Logf("the disks have %d accepted messages, and lack %d", len(c.owed), len(unseen))
	require.NotEmpty(c.t, c.owed)
}

// account consumes all topics until every message that is owed has been delivered.
func (c *incident) account() {
	api := c.at(c.Nodes[0])
	accepted := slices.Concat(slices.Collect(maps.Values(c.sent))...)
	topics := append(slices.Collect(maps.Keys(c.sent)), "orders-saved")
	c.until(func() error {
		for _, topic := range topics {
			batch, _ := api.ConsumeBatch(c.t.Context(), topic, client.ConsumeOptions{})
			for _, m := range batch {
				require.Contains(c.t, accepted, string(m.Payload))
				_ = api.Ack(c.t.Context(), topic, m.Handle) // the lease may have expired
				c.owed = slices.DeleteFunc(c.owed, func(p string) bool { return p == string(m.Payload) })
			}
		}
		return unless(len(c.owed) == 0, c.owed)
	})
	c.produce(c.Nodes[0], "orders", sixPartitions...) // and every partition works again
}

// The operator below knows the nodes' addresses and directories, and which disks are lost.

// printedCommand matches a command line that is quoted, or is indented on a line of its own.
var printedCommand = regexp.MustCompile("(?m)[\"`](narad [^\"`\\\\]+)\\\\?[\"`]|^  (narad .+)$")

// commandsIn returns the command lines in a program's output, without those that only look.
func commandsIn(text string) (lines []string) {
	for _, m := range printedCommand.FindAllStringSubmatch(text, -1) {
		line := m[1] + m[2]
		if !strings.HasPrefix(line, "narad cluster status") && !strings.HasPrefix(line, "narad cluster members") {
			lines = append(lines, line)
		}
	}
	return lines
}

// operate follows the advice of "narad cluster status" until it succeeds.
func (c *incident) operate() {
	for healthy := false; !healthy; {
		c.until(func() error { // each step has the full timeout
			r := narad("", "cluster", "status", "--server", c.Nodes[0].URL())
			healthy = r.status == exitOK && len(c.lost) == 0
			return unless(healthy || c.followStatus(r.stdout), r)
		})
	}
}

// followStatus takes the first step that applies, and reports whether there was one.
func (c *incident) followStatus(status string) bool {
	majorityLost := 2*len(c.lost) >= len(c.Nodes)
	for line := range strings.Lines(status) {
		commands := commandsIn(line)
		first, _, _ := strings.Cut(line, " ")
		named := slices.IndexFunc(c.Nodes, func(n *testcluster.Node) bool { return n.ID == first })
		hasExited := named >= 0 && !c.Nodes[named].Running() && !slices.Contains(c.lost, c.Nodes[named])
		switch {
		case strings.Contains(line, "If half of the disks or more are lost for good"):
			if majorityLost {
				c.stopAndRun(c.Nodes[0], commands[0])
				return true
			}
		case strings.Contains(line, "has forked"):
			require.Len(c.t, commands, 2, line)
			for _, n := range c.Nodes {
				require.NoError(c.t, n.Stop())
			}
			c.stopAndRun(c.Nodes[0], commands[0])
			for _, n := range c.Nodes[1:] {
				c.stopAndRun(n, commands[1])
			}
			return true
		case strings.Contains(line, "empty data directory") && len(c.lost) > 0 && !majorityLost:
			c.startLost()
			return true
		case strings.Contains(line, "see its log"), hasExited:
			if c.followLog(c.Nodes[named]) {
				return true
			}
		case len(commands) > 0 && !strings.Contains(line, "quarantined"): // that comes last
			c.runAll(commands)
			return true
		}
	}
	return false
}

// followLog runs the first command that one of a node's errors names, if there is one.
func (c *incident) followLog(n *testcluster.Node) bool {
	commands := commandsIn(strings.Join(n.Process().ErrorLines(false), ""))
	if len(commands) > 0 {
		c.stopAndRun(n, commands[0])
	}
	return len(commands) > 0
}

// stopAndRun runs a command on a node's data directory, and starts what the command says to.
func (c *incident) stopAndRun(n *testcluster.Node, line string) {
	if n.Running() {
		require.NoError(c.t, n.Stop())
	}
	if !strings.Contains(line, "--data-dir") {
		line += " --data-dir DIR"
	}
	out := c.run(n, line)
	require.Regexp(c.t, "Start (the|this) node now", out)
	require.NoError(c.t, n.Start())
	if strings.Contains(out, "empty data directory") {
		c.startLost()
	}
}

func (c *incident) startLost() {
	for _, n := range c.lost {
		require.NoError(c.t, n.Start())
	}
	c.lost = nil
}

// runAll runs commands on a live cluster. One that takes a directory is for every node.
func (c *incident) runAll(lines []string) {
	for _, line := range lines {
		nodes := c.Nodes[:1]
		if strings.Contains(line, " DIR") {
			nodes = c.Nodes
		}
		for _, n := range nodes {
			c.run(n, line)
		}
	}
}

// run fills in a command line's directory, and runs it on a node until it succeeds. It answers
// every question with yes, and runs any command that an error names.
func (c *incident) run(n *testcluster.Node, line string) (stdout string) {
	line = strings.Replace(line, " DIR", " "+dataDirOf(n), 1)
	words := strings.Fields(line)[1:]
	if !slices.Contains(words, "--data-dir") {
		words = append(words, "--server", n.URL())
	}
	c.until(func() error {
		r := narad(strings.Repeat("y\n", 5), words...)
		if r.status != exitOK {
			c.runAll(commandsIn(r.stderr))
		}
		stdout = r.stdout
		return unless(r.status == exitOK, r)
	})
	c.t.Logf("%s$ %s\n%s", n.ID, line, stdout)
	c.ran = append(c.ran, line)
	return stdout
}

// salvage lists each node's quarantined data, and runs the commands below the list. The status must
// have sent her to every node that has messages there.
func (c *incident) salvage() {
	for _, n := range c.Nodes {
		commands := commandsIn(c.run(n, "narad salvage DIR"))
		if len(commands) > 0 {
			c.command(c.Nodes[0], "cluster status", exitOK,
				n.ID+` has quarantined data, which may hold messages: run "narad salvage DIR"`)
		}
		for _, line := range commands {
			c.run(n, line)
		}
	}
}
