package metaraft

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"narad/internal/metastore"
	"narad/internal/metastore/metastoretest"
)

// cluster runs up to five real stores in virtual time. The first three are every node's peers.
type cluster struct {
	*network
	t       *testing.T
	root    string
	stores  [5]atomic.Pointer[Store] // nil while down
	tune    func(i int, c *Config)
	stopped atomic.Pointer[error]
	// Unless noRecords is set, the leader writes member records, as a node's controller would.
	noRecords atomic.Bool
}

// withMachines runs a test with every machine initially down.
func withMachines(t *testing.T, test func(*testing.T, *cluster)) {
	root := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		c := &cluster{network: newNetwork(), t: t, root: root, tune: func(int, *Config) {}}
		c.setDelay(time.Millisecond)
		defer time.Sleep(time.Minute) // a synctest bubble's clock stops with its test
		defer c.crash(0, 1, 2, 3, 4)
		test(t, c)
	})
}

// withThree runs a test on three ready nodes, with node 0 as the leader.
func withThree(t *testing.T, test func(*testing.T, *cluster)) {
	withMachines(t, func(t *testing.T, c *cluster) {
		c.start(0, 1, 2)
		c.agree()
		require.Equal(t, 0, c.leader())
		test(t, c)
	})
}

func name(i int) string               { return fmt.Sprint("n", i) }
func (c *cluster) dir(i int) string   { return filepath.Join(c.root, name(i)) }
func (c *cluster) store(i int) *Store { return c.stores[i].Load() }

func (c *cluster) config(i int) Config {
	cfg := Config{NodeID: name(i), Addr: c.addr(i), OnStop: func(err error) { c.stopped.Store(&err) }}
	for p := range 3 {
		cfg.Peers = append(cfg.Peers, Peer{name(p), c.addr(p)})
	}
	cfg.Listener, cfg.Dial = c.attach(i)
	cfg.noSync, cfg.AutoReplace = true, true
	c.tune(i, &cfg)
	return cfg
}

func (c *cluster) start(machines ...int) {
	for _, i := range machines {
		if c.store(i) == nil {
			s, err := Open(c.dir(i), c.config(i))
			require.NoError(c.t, err)
			c.stores[i].Store(s)
			go c.writeRecords(s)
			synctest.Wait() // until it accepts connections
		}
	}
}

func (c *cluster) writeRecords(s *Store) {
	plan := func(now *metastore.State) (metastore.Change, error) {
		for _, v := range append([]metastore.Server{s.Self()}, s.Servers()...) {
			if m, _ := now.Member(v.Node); m.Volume != v.Volume && leads(s) {
				m = metastore.Member{ID: v.Node, Volume: v.Volume, Level: metastore.Level}
				return metastore.PutMember(m), nil
			}
		}
		return metastore.Change{}, nil
	}
	for ; !s.isClosed(); time.Sleep(250 * time.Millisecond) {
		if change, _ := plan(s.State()); !change.IsNone() && !c.noRecords.Load() {
			_ = s.Propose(plan)
		}
	}
}

func leads(s *Store) bool { return s != nil && s.current().leads(s.current().raft.CurrentTerm()) }

// leader returns a machine that believes it is the leader, or -1.
func (c *cluster) leader() int {
	for i := range c.stores {
		if leads(c.store(i)) {
			return i
		}
	}
	return -1
}

// crash stops nodes without a leadership transfer.
func (c *cluster) crash(machines ...int) {
	for _, i := range machines {
		if s := c.stores[i].Swap(nil); s != nil {
			close(s.closing)
			require.NoError(c.t, s.release())
		}
	}
}

func (c *cluster) stop(i int) { require.NoError(c.t, c.stores[i].Swap(nil).Close()) }

func (c *cluster) wipe(i int) {
	c.crash(i)
	require.NoError(c.t, os.RemoveAll(c.dir(i)))
}

// backUp copies a volume while all goroutines are idle. restore stops the node and puts the copy
// back.
func (c *cluster) backUp(i int) (restore func()) {
	synctest.Wait()
	backup := filepath.Join(c.root, randomName())
	require.NoError(c.t, os.CopyFS(backup, os.DirFS(c.dir(i))))
	return func() {
		c.wipe(i)
		require.NoError(c.t, os.CopyFS(c.dir(i), os.DirFS(backup)))
	}
}

// await polls check for up to a minute of virtual time.
func (c *cluster) await(check func() error) {
	c.t.Helper()
	for end := time.Now().Add(time.Minute); check() != nil; time.Sleep(100 * time.Millisecond) {
		if time.Now().After(end) {
			for i := range c.stores {
				if s := c.store(i); s != nil {
					c.t.Logf("%v of %v: %v: %+v", s.Self(), s.Servers(), s.Ready(), s.Status())
				}
			}
			c.t.Fatal(check())
		}
	}
}

func (c *cluster) running() (all []*Store) {
	for i := range c.stores {
		if s := c.store(i); s != nil {
			all = append(all, s)
		}
	}
	return all
}

// ready returns nil if all running nodes are ready members.
func (c *cluster) ready() (err error) {
	for _, s := range c.running() {
		if m, _ := s.State().Member(s.Self().Node); m.Volume != s.Self().Volume {
			return fmt.Errorf("%v has no member record", s.Self())
		}
		err = errors.Join(err, s.Ready())
	}
	return err
}

// agree waits until all running nodes are ready, and requires that their replicas are identical and
// contain the given topics.
func (c *cluster) agree(topics ...string) {
	c.t.Helper()
	c.await(c.ready)
	all := c.running()
	for _, s := range all {
		c.await(s.Confirm)
		want, _ := all[0].State().Records()
		got, _ := s.State().Records()
		require.Equal(c.t, want, got)
		require.Equal(c.t, all[0].Version(), s.Version())
		require.Subset(c.t, s.State().TopicNames(), topics)
	}
}

func (c *cluster) try(i int, topic string) error {
	return c.store(i).Create(metastoretest.Topic(topic, 1))
}

func (c *cluster) create(i int, topic string) {
	c.t.Helper()
	require.NoError(c.t, c.try(i, topic))
	require.Contains(c.t, c.store(i).State().TopicNames(), topic)
}

// mark updates a member's record.
func (c *cluster) mark(i int, change func(*metastore.Member)) {
	require.NoError(c.t, c.store(c.leader()).Propose(func(s *metastore.State) (metastore.Change, error) {
		m, _ := s.Member(name(i))
		change(&m)
		return metastore.PutMember(m), nil
	}))
}
