package tcp

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"testing"
	"testing/synctest"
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

// startWelcomeNode starts a node that writes "welcome" to each admitted stream.
func startWelcomeNode(t testing.TB, c Config) *Port {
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

// rest reads until the other end hangs up.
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
	b := startWelcomeNode(t, member)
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
		{old, changed, errClosedEarly}, {Config{}, old, errClosedEarly},
	} {
		require.ErrorIs(t, visit(t, c.a, startWelcomeNode(t, c.b).addr()), c.want)
		require.ErrorIs(t, visit(t, c.b, startWelcomeNode(t, c.a).addr()), c.want)
	}
}

// dialWithoutSecret completes the TLS handshake, which needs no secret.
func dialWithoutSecret(t *testing.T, p *Port) (_ *conn, sessionKey []byte) {
	secured, err := tls.Dial("tcp", p.addr(), &tls.Config{InsecureSkipVerify: true})
	require.NoError(t, err)
	c := &conn{Conn: secured}
	sessionKey, err = c.sessionKey()
	require.NoError(t, err)
	return c, sessionKey
}

func TestUnauthenticatedClientGetsNoData(t *testing.T) {
	b := startWelcomeNode(t, member)
	c, key := dialWithoutSecret(t, b)
	captured := b.clientHello(key, forStreams, "")
	c.Write(captured)
	require.Contains(t, string(rest(t, c)), "welcome", "the bytes are valid in their own session")

	garbage := make([]byte, 1<<16)
	rand.Read(garbage)
	for name, first := range map[string][]byte{
		"a replayed introduction": captured,
		"a frame of 4 GiB":        bytes.Repeat([]byte{0xff}, 1<<10),
		"garbage":                 garbage,
	} {
		c, _ := dialWithoutSecret(t, b)
		c.Write(first)
		require.Empty(t, rest(t, c), name)
	}
	require.EqualValues(t, 3, b.Refused())
}

func TestPortRequiresTLS13(t *testing.T) {
	b := startWelcomeNode(t, member)
	older := &tls.Config{InsecureSkipVerify: true, MaxVersion: tls.VersionTLS12}
	_, err := tls.Dial("tcp", b.addr(), older)
	require.ErrorContains(t, err, "protocol version")
	plain, err := net.Dial("tcp", b.addr())
	require.NoError(t, err)
	io.WriteString(plain, "GET / HTTP/1.1\r\n\r\n")
	require.Empty(t, rest(t, plain))
}

func TestFakeListenerCannotEchoTheProof(t *testing.T) {
	config, err := tlsConfig(Config{})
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

func TestIdleClientsCannotLockOutMembers(t *testing.T) {
	b := startWelcomeNode(t, member)
	for range maxHandshakes + 20 {
		idle, err := net.Dial("tcp", b.addr())
		require.NoError(t, err)
		defer idle.Close()
	}
	require.NoError(t, visit(t, member, b.addr()))
	b.mu.Lock()
	defer b.mu.Unlock()
	require.LessOrEqual(t, len(b.handshaking), maxHandshakes)
}

func TestDialToSilentListenerTimesOut(t *testing.T) {
	_, err := open(t, "a", member).DialStream(listen(t).Addr().String(), 20*time.Millisecond)
	require.Error(t, err)
}

func TestOnlyPersistentHangUpsBlameTheSecret(t *testing.T) {
	a, addr := open(t, "a", member), startWelcomeNode(t, Config{Secret: "other"}).addr()
	_, err := a.DialStream(addr, time.Minute)
	require.NotContains(t, err.Error(), "secret", "the peer may just be exiting")
	a.hangUps[addr] = a.hangUps[addr].Add(-HangUpGrace)
	_, err = a.DialStream(addr, time.Minute)
	require.ErrorIs(t, err, errHungUp)
}

func TestVerifierDecidesOnSessions(t *testing.T) {
	a, b := open(t, "a", member), open(t, "b", member)
	verified := make(chan string, 1)
	b.Verify(func(_ net.Conn, node, _ string) (io.Closer, error) {
		verified <- node
		return nil, os.ErrPermission
	})
	b.services[forCalls].started.Store(true)
	s, err := a.Net().Dial("b", b.addr(), env.Forever)
	require.NoError(t, err)
	require.Empty(t, rest(t, s.(net.Conn)))
	require.Equal(t, "a", <-verified)
}

func TestOlderProtocolIsRefused(t *testing.T) {
	a, b := open(t, "a", member), open(t, "b", member)
	a.tls.NextProtos = []string{"narad-cluster-1"}
	b.services[forCalls].started.Store(true)
	_, err := a.Net().Dial("b", b.addr(), env.Forever)
	require.ErrorContains(t, err, "no application protocol")
}

func TestResolverOutlastsDialTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, results := newResolver(Config{}), make(chan error)
		defer close(results)
		r.lookup = func(ctx context.Context, _ string) ([]string, error) {
			if err := cmp.Or(<-results, ctx.Err()); err != nil {
				return nil, err
			}
			return []string{"192.0.2.1"}, nil
		}
		resolve := func() string {
			ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
			defer cancel()
			return fmt.Sprint(r.resolve(ctx, "peer"))
		}
		require.Equal(t, "[] <nil>", resolve())
		results <- nil
		synctest.Wait()
		require.Equal(t, "[192.0.2.1] <nil>", resolve())
		results <- errors.New("no such host")
		synctest.Wait()
		require.Equal(t, "[192.0.2.1] no such host", resolve())
	})
}

func TestResolverOvertakesLostQuery(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, lookups := newResolver(Config{}), make(chan chan string, 10)
		r.lookup = func(context.Context, string) ([]string, error) {
			answer := make(chan string)
			lookups <- answer
			return []string{<-answer}, nil
		}
		resolve := func() []string {
			ctx, cancel := context.WithTimeout(t.Context(), lookupRetry/2)
			defer cancel()
			ips, _ := r.resolve(ctx, "peer")
			return ips
		}
		for range 4 {
			require.Empty(t, resolve())
		}
		require.Len(t, lookups, 2)
		lost, repeated := <-lookups, <-lookups
		repeated <- "192.0.2.2"
		synctest.Wait()
		lost <- "192.0.2.1"
		synctest.Wait()
		require.Equal(t, []string{"192.0.2.2"}, resolve(), "the older answer is ignored")
		close(<-lookups)
	})
}
