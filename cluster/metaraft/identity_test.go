package metaraft

import (
	"io"
	"net"
	"os"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/internal/metastore"
	"narad/internal/testutil/testsize"
)

// impersonate makes the spare machines run as node n2.
func (c *cluster) impersonate(tune func(*Config)) {
	c.tune = func(i int, cfg *Config) {
		if i >= 3 {
			cfg.NodeID = name(2)
			tune(cfg)
		}
	}
}

func (c *cluster) requireFenced(i int, reason string) {
	c.t.Helper()
	_, err := Open(c.dir(i), c.config(i))
	require.ErrorIs(c.t, err, ErrFenced)
	require.ErrorContains(c.t, err, reason)
}

// replaceN2 marks n2 dead and starts its replacement on machine 3.
func (c *cluster) replaceN2() {
	c.mark(2, func(m *metastore.Member) { m.Dead = true })
	c.impersonate(func(*Config) {})
	c.start(3)
	c.await(c.store(3).Ready)
}

// session connects two stores as the cluster port does, and returns the dialling end.
func session(from, to *Store) (net.Conn, error) {
	near, far := net.Pipe()
	go to.VerifySession(far, from.Self().Node, "")
	_, err := from.VerifySession(near, to.Self().Node, to.Self().Addr)
	return near, err
}

// V8
func TestReplacedVolumeStaysFencedUntilRestored(t *testing.T) {
	withThree(t, func(t *testing.T, c *cluster) {
		c.crash(2)
		mount := c.backUp(2)
		c.wipe(2)
		c.start(2)
		c.agree()
		c.create(2, "a")
		mount()
		c.crash(0) // a follower's replica is evidence enough
		c.requireFenced(2, "was replaced")
		c.crash(1)
		c.requireFenced(2, "was replaced")

		require.NoError(t, MarkRestored(c.dir(2)))
		c.start(0, 1, 2)
		c.agree("a")
	})
}

// V8
func TestVolumeReplacedDuringPartitionIsFenced(t *testing.T) {
	withThree(t, func(t *testing.T, c *cluster) {
		conn, err := session(c.store(1), c.store(2))
		require.NoError(t, err)
		c.isolate(2)
		time.Sleep(aWhile)
		c.replaceN2()
		conn.SetDeadline(time.Now().Add(aWhile))
		_, err = conn.Read(make([]byte, 1))
		require.ErrorIs(t, err, io.ErrClosedPipe, "open sessions end too")
		_, err = session(c.store(1), c.store(2))
		require.ErrorContains(t, err, "was replaced")

		c.stop(3)
		c.heal()
		time.Sleep(aWhile)
		require.ErrorIs(t, *c.stopped.Load(), ErrFenced)
		c.stop(2)
		c.start(3)
		c.agree()
	})
}

// V7: the leader must not take a copy of a running node for that node at a new address.
func TestRunningCopyIsFenced(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	sameAddr := func(cfg *Config) { cfg.Addr = "host2" }
	for test, prepare := range map[string]func(c *cluster){
		"another address": func(c *cluster) { c.impersonate(func(*Config) {}) },
		"the original is paused": func(c *cluster) {
			c.impersonate(func(*Config) {})
			c.isolate(2)
			time.AfterFunc(aWhile, c.heal)
		},
		"the copy takes the IP address": func(c *cluster) {
			c.impersonate(func(cfg *Config) { cfg.Addr = c.takeAddress(3, 2) })
			c.isolate(2)
			c.mu.Lock()
			defer c.mu.Unlock()
			for e := range c.ends {
				e.refused = e.other.machine == 2
			}
			if c.store(2).dirBirth == 0 {
				c.t.Skip("this file system records no creation times")
			}
		},
		"DNS is slow": func(c *cluster) {
			c.impersonate(func(cfg *Config) {
				dial, began := cfg.Dial, time.Now()
				cfg.Dial = func(addr string, timeout time.Duration) (net.Conn, error) {
					if time.Since(began) < aWhile {
						return nil, &net.DNSError{IsTimeout: true}
					}
					return dial(addr, timeout)
				}
			})
		},
		"only the original is reachable": func(c *cluster) {
			c.impersonate(sameAddr)
			c.crash(0, 1)
		},
		"the address leads to the copy": func(c *cluster) {
			c.impersonate(func(cfg *Config) { cfg.Addr = c.takeAddress(3, 2) })
		},
	} {
		t.Run(test, func(t *testing.T) {
			withThree(t, func(t *testing.T, c *cluster) {
				time.Sleep(time.Second)
				require.NoError(t, os.CopyFS(c.dir(3), os.DirFS(c.dir(2))))
				prepare(c)
				c.requireFenced(3, "already runs at host2")
				require.Nil(t, c.stopped.Load())
				c.stop(2)
				c.requireFenced(3, "already runs at host2")
			})
		})
	}
}

// A clone takes the IP address and resets the original's connections, like a reboot. (V7)
func TestCloneIsFencedWhenOriginalReturns(t *testing.T) {
	withThree(t, func(t *testing.T, c *cluster) {
		time.Sleep(time.Second)
		require.NoError(t, os.CopyFS(c.dir(3), os.DirFS(c.dir(2))))
		c.isolate(2)
		c.reset()
		c.impersonate(func(cfg *Config) { cfg.Addr = c.takeAddress(3, 2) })
		c.start(3)
		c.await(c.store(3).Ready)
		c.heal()
		time.Sleep(2 * aWhile)
		require.ErrorIs(t, c.store(3).Ready(), ErrFenced)
		require.NotErrorIs(t, c.store(2).Ready(), ErrFenced)
	})
}

// The machine died without closing its connections, and its volume was attached elsewhere.
func TestVolumeMovesAfterSilence(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	withThree(t, func(t *testing.T, c *cluster) {
		time.Sleep(time.Second)
		require.NoError(t, os.CopyFS(c.dir(3), os.DirFS(c.dir(2))))
		c.isolate(2)
		c.impersonate(func(*Config) {})
		c.start(3)
		c.await(c.store(3).Ready)
	})
}

// V9
func TestDuplicateNameNeverDisplacesRestartingNode(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	for reason, tune := range map[string]func(*Config){
		"may only be restarting": func(*Config) {},
		"not reachable":          func(cfg *Config) { cfg.Addr = "host2" },
	} {
		withThree(t, func(t *testing.T, c *cluster) {
			before := c.store(0).Servers()
			c.stop(2)
			c.impersonate(tune)
			c.start(3)
			time.Sleep(aWhile)
			require.ErrorContains(t, c.store(3).Ready(), reason)
			c.start(2)
			time.Sleep(aWhile)
			_, err := session(c.store(3), c.store(0))
			require.Error(t, err)

			// Having met the original, the duplicate stays out even through a long outage.
			c.crash(2, 3)
			c.mark(2, func(m *metastore.Member) { m.Dead = true })
			c.start(3)
			time.Sleep(aWhile)
			require.ErrorContains(t, c.store(3).Ready(), "another node with the name n2")
			require.Equal(t, before, c.store(0).Servers())
		})
	}
}

// V6
func TestForeignClusterIsRefused(t *testing.T) {
	withThree(t, func(t *testing.T, c *cluster) {
		c.impersonate(func(cfg *Config) { cfg.Peers = []Peer{{name(2), c.addr(3)}} })
		c.start(3)
		c.await(c.store(3).Ready)
		_, err := session(c.store(0), c.store(3))
		require.ErrorContains(t, err, "different clusters")

		c.tune = func(_ int, cfg *Config) { cfg.Peers[2].Addr = c.addr(3) }
		c.start(4)
		time.Sleep(aWhile)
		require.ErrorContains(t, c.store(4).Ready(), "correct cluster.peers")
		require.Nil(t, c.stopped.Load())
	})
}

// The configured peers may be stale, and a peer may have more than one address.
func TestDiscoveryTriesMemberAddresses(t *testing.T) {
	withThree(t, func(t *testing.T, c *cluster) {
		for i := range 3 {
			c.mark(i, func(m *metastore.Member) { m.Addr = c.addr(i) })
		}
		c.agree()
		c.crash(0, 1, 2)
		c.tune = func(_ int, cfg *Config) {
			for i := range cfg.Peers {
				cfg.Peers[i].Addr += ".stale"
			}
		}
		c.isolate(1)
		c.start(1, 2)
		time.Sleep(aWhile)
		require.ErrorContains(t, c.store(1).Ready(), "host0.stale: connection refused")
		c.reset()
		c.heal()
		c.agree()
	})
}

func TestStalledLeaderStepsDownAndRecovers(t *testing.T) {
	withMachines(t, func(t *testing.T, c *cluster) {
		var hang, stalled atomic.Bool
		defer hang.Store(false)
		c.tune = func(i int, cfg *Config) {
			if i > 0 {
				return
			}
			cfg.Stalled = stalled.Load
			cfg.failLog = func() error {
				for ; hang.Load(); time.Sleep(time.Second) {
					stalled.Store(true)
				}
				stalled.Store(false)
				return nil
			}
		}
		c.start(0, 1, 2)
		c.agree()
		hang.Store(true)
		result := make(chan error, 1)
		go func() { result <- c.try(0, "in-flight") }()
		time.Sleep(aWhile)
		require.Len(t, result, 1, "the change must not wait for the disk")
		require.ErrorIs(t, <-result, metastore.ErrUncertain)
		require.ErrorContains(t, c.store(0).Ready(), "stalled")
		c.create(1, "a")

		c.mark(0, func(m *metastore.Member) { m.Dead = true })
		c.tune = func(_ int, cfg *Config) { cfg.NodeID = name(0) }
		c.start(3)
		time.Sleep(aWhile)
		require.ErrorContains(t, c.store(3).Ready(), "n0 is still running")
		c.crash(3)

		hang.Store(false)
		c.agree("a")
	})
}
