package tcp

import (
	"bytes"
	"crypto/rand"
	"crypto/tls"
	"io"
	"net"
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/env"
	"narad/env/envtest"
)

func listen(t testing.TB) net.Listener {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	t.Cleanup(func() { ln.Close() })
	return ln
}

func open(t testing.TB, node string, c Config) *Port {
	c.Node = node
	p, err := Open(listen(t), c)
	require.NoError(t, err)
	t.Cleanup(func() { p.Close() })
	return p
}

func (p *Port) addr() string { return p.listener.Addr().String() }

// greeter is a node that writes a word to each admitted stream.
func greeter(t testing.TB, c Config) *Port {
	p := open(t, "b", c)
	p.services[forStreams].started.Store(true)
	go func() {
		for {
			stream, err := p.Streams().Accept()
			if err != nil {
				return
			}
			io.WriteString(stream, "welcome")
			stream.Close()
		}
	}()
	return p
}

func visit(t *testing.T, c Config, addr string) error {
	stream, err := open(t, "a", c).DialStream(addr, time.Minute)
	if err == nil {
		require.Equal(t, "welcome", string(rest(t, stream)))
	}
	return err
}

// rest returns the bytes that come before the other end hangs up.
func rest(t *testing.T, c net.Conn) []byte {
	defer c.Close()
	c.SetReadDeadline(time.Now().Add(time.Minute))
	b, err := io.ReadAll(c)
	require.NotErrorIs(t, err, os.ErrDeadlineExceeded)
	return b
}

var member = Config{Secret: "secret"}

func TestNetConforms(t *testing.T) {
	envtest.RunNet(t, func(t *testing.T, body func(*env.Env, envtest.Pair)) {
		a, b := open(t, "a", member), open(t, "b", member)
		body(env.OS(), envtest.Pair{A: a.Net(), B: b.Net(), AddrB: b.addr()})
	})
}

func TestStreamsWorkWhileSessionsDoNot(t *testing.T) {
	b := greeter(t, member)
	_, err := open(t, "a", member).Net().Dial("b", b.addr(), env.Forever)
	require.ErrorIs(t, err, errNotServing)
	b.Net().Close()
	require.NoError(t, visit(t, member, b.addr()))
}

func TestNodesNeedOneCommonSecret(t *testing.T) {
	old, changing := Config{Secret: "old"}, Config{Secret: "new", PreviousSecret: "old"}
	changed := Config{Secret: "new"}
	for _, c := range []struct {
		a, b Config
		want error
	}{
		{old, changing, nil}, {changing, changed, nil},
		{old, changed, errHungUp}, {Config{}, old, errHungUp},
	} {
		require.ErrorIs(t, visit(t, c.a, greeter(t, c.b).addr()), c.want)
		require.ErrorIs(t, visit(t, c.b, greeter(t, c.a).addr()), c.want)
	}
}

// stranger completes the TLS handshake, which needs no secret.
func stranger(t *testing.T, p *Port) (_ *conn, sessionKey []byte) {
	secured, err := tls.Dial("tcp", p.addr(), &tls.Config{InsecureSkipVerify: true})
	require.NoError(t, err)
	c := &conn{Conn: secured}
	sessionKey, err = c.sessionKey()
	require.NoError(t, err)
	return c, sessionKey
}

func TestAStrangerGetsNoByte(t *testing.T) {
	b := greeter(t, member)
	c, key := stranger(t, b)
	captured := b.introduction(key, forStreams, "")
	c.Write(captured)
	require.Contains(t, string(rest(t, c)), "welcome", "the bytes are valid in their own session")

	garbage := make([]byte, 1<<16)
	rand.Read(garbage)
	for name, first := range map[string][]byte{
		"a replayed introduction": captured,
		"a frame of 4 GiB":        bytes.Repeat([]byte{0xff}, 1<<10),
		"garbage":                 garbage,
	} {
		c, _ := stranger(t, b)
		c.Write(first)
		require.Empty(t, rest(t, c), name)
	}
	require.EqualValues(t, 3, b.Refused())
}

func TestThePortSpeaksOnlyTLS13(t *testing.T) {
	b := greeter(t, member)
	older := &tls.Config{InsecureSkipVerify: true, MaxVersion: tls.VersionTLS12}
	_, err := tls.Dial("tcp", b.addr(), older)
	require.ErrorContains(t, err, "protocol version")
	plain, err := net.Dial("tcp", b.addr())
	require.NoError(t, err)
	io.WriteString(plain, "GET / HTTP/1.1\r\n\r\n")
	require.Empty(t, rest(t, plain))
}

func TestAFalseListenerCannotEchoTheProof(t *testing.T) {
	config, err := tlsConfig(nil)
	require.NoError(t, err)
	ln := tls.NewListener(listen(t), config)
	go func() {
		if c, err := ln.Accept(); err == nil {
			io.CopyN(c, c, proofSize)
			c.Write(append([]byte{admitted}, "welcome"...))
			c.Close()
		}
	}()
	require.ErrorIs(t, visit(t, member, ln.Addr().String()), errWrongSecret)
}

func TestIdleStrangersLockNobodyOut(t *testing.T) {
	b := greeter(t, member)
	for range maxHandshakes + 20 {
		idle, err := net.Dial("tcp", b.addr())
		require.NoError(t, err)
		defer idle.Close()
	}
	require.NoError(t, visit(t, member, b.addr()))
	b.mu.Lock()
	defer b.mu.Unlock()
	require.LessOrEqual(t, len(b.greeting), maxHandshakes)
}

func TestADialToASilentListenerEnds(t *testing.T) {
	_, err := open(t, "a", member).DialStream(listen(t).Addr().String(), 20*time.Millisecond)
	require.Error(t, err)
}
