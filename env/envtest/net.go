package envtest

import (
	"bytes"
	"io"
	"testing"

	"github.com/stretchr/testify/assert"

	"narad/env"
)

// Pair holds the networks of two nodes named "a" and "b", and b's address.
type Pair struct {
	A, B  env.Net
	AddrB string
}

// RunNet runs the transport suite. Each subtest calls world once, which must run body as in [Run],
// with two fresh nodes.
func RunNet(t *testing.T, world func(t *testing.T, body func(*env.Env, Pair))) {
	for _, c := range netTests {
		t.Run(c.name, func(t *testing.T) {
			ended := false
			world(t, func(e *env.Env, p Pair) {
				n := &netT{T: &T{T: t, Env: e}, Pair: p, tasks: e.NewGroup()}
				if a, b := n.connect(); a != nil {
					c.run(n, a, b)
					n.tasks.Wait()
					a.Close()
					b.Close()
				}
				ended = true
			})
			assert.True(t, ended, "a task is blocked forever")
		})
	}
}

type netT struct {
	*T
	Pair
	tasks *env.Group
}

// connect returns both ends of a new session. A node may refuse dials before its first Accept.
func (t *netT) connect() (a, b env.Session) {
	accepting := t.NewGroup()
	accepting.Go("accept", func() { b, _ = t.B.Accept() })
	var err error
	for until := t.later(); a == nil && t.Now() < until; t.moment() {
		a, err = t.A.Dial("b", t.AddrB, until)
	}
	if !assert.NoError(t, err) {
		t.B.Close()
	}
	accepting.Wait()
	return a, b
}

func (t *netT) write(s env.Session, b []byte) {
	_, err := s.Write(b)
	assert.NoError(t, err)
}

func (t *netT) expect(s env.Session, want []byte) {
	got := make([]byte, len(want))
	_, err := io.ReadFull(s, got)
	assert.NoError(t, err)
	assert.True(t, bytes.Equal(want, got), "received different bytes")
}

func (t *netT) expectEnd(s env.Session) {
	_, err := s.Read(make([]byte, 1))
	assert.Error(t, err)
}

func (t *netT) expectRefusal(node string) {
	until := t.later()
	_, err := t.A.Dial(node, t.AddrB, until)
	assert.Error(t, err)
	assert.Less(t, t.Now(), until)
}

// flood writes until a write fails.
func (t *netT) flood(s env.Session) {
	block := make([]byte, 1<<20)
	for range 256 {
		if _, err := s.Write(block); err != nil {
			return
		}
	}
	t.Error("the session buffers unread bytes without limit")
}

var netTests = []struct {
	name string
	run  func(t *netT, a, b env.Session)
}{
	{"each end knows its peer", func(t *netT, a, b env.Session) {
		assert.Equal(t, "b", a.Peer())
		assert.Equal(t, "a", b.Peer())
	}},
	{"bytes keep their order in both directions", func(t *netT, a, b env.Session) {
		for _, ends := range [][2]env.Session{{a, b}, {b, a}} {
			random, data := t.Stream("bytes"), make([]byte, 1<<20+1<<18)
			for i := 0; i < len(data); i += 61 {
				data[i] = byte(random.IntN(256))
			}
			t.tasks.Go("read", func() { t.expect(ends[1], data) })
			t.tasks.Go("write", func() {
				var buffer []byte // reused, so Write must not retain it
				for rest := data; len(rest) > 0; rest = rest[len(buffer):] {
					buffer = append(buffer[:0], rest[:min(len(rest), 1+random.IntN(50_000))]...)
					t.write(ends[0], buffer)
				}
			})
		}
	}},
	{"the peer reads the last bytes and then the end", func(t *netT, a, b env.Session) {
		t.write(a, []byte("last"))
		a.Close()
		t.expect(b, []byte("last"))
		t.expectEnd(b)
		t.flood(b)
	}},
	{"Close ends a read and a write", func(t *netT, a, _ env.Session) {
		t.tasks.Go("read", func() { t.expectEnd(a) })
		t.tasks.Go("write", func() { t.flood(a) })
		t.moment()
		a.Close()
	}},
	{"a stalled session delays no other", func(t *netT, a, b env.Session) {
		t.tasks.Go("write", func() { t.flood(a) })
		if c, d := t.connect(); c != nil {
			t.write(c, []byte("past"))
			t.expect(d, []byte("past"))
			c.Close()
			d.Close()
		}
		b.Close()
	}},
	{"a node refuses a dial for another name", func(t *netT, _, _ env.Session) {
		t.expectRefusal("c")
	}},
	{"a closed net refuses dials and keeps its sessions", func(t *netT, a, b env.Session) {
		t.tasks.Go("accept", func() {
			_, err := t.B.Accept()
			assert.Error(t, err)
		})
		t.moment()
		t.B.Close()
		t.expectRefusal("b")
		t.write(b, []byte("still"))
		t.expect(a, []byte("still"))
	}},
	{"a closed net does not dial", func(t *netT, _, _ env.Session) {
		t.A.Close()
		t.expectRefusal("b")
	}},
}
