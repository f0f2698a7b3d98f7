package plainhttp

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"golang.org/x/net/nettest"
	"google.golang.org/grpc/test/bufconn"

	"narad/internal/testutil/testsize"
)

const (
	headerTimeout = 5 * time.Second
	readTimeout   = 10 * time.Second
	// hang bounds every wait on the real clock.
	hang = time.Minute
)

// echo is a server that responds with the request's body. The path selects how:
//
//	/defer    after the round's commit
//	/late     like /defer, after it has slept without detaching
//	/linger   like /defer, but it then detaches and sleeps
//	/detach   after it has detached and slept
//	/wait     after it has waited on the request's context
//	/slow     after it has slept without detaching
//	/other    through net/http
type echo struct {
	*Server
	dial func() (net.Conn, error)

	sleep      time.Duration
	commitTime atomic.Int64 // ns
	mu         sync.Mutex
	rounds     []int // the size of each commit
}

type deferredEcho struct {
	w         http.ResponseWriter
	body      []byte
	committed bool
	sleep     time.Duration
}

func (d *deferredEcho) Finish() {
	if d.sleep > 0 {
		d.w.(*Response).Detach()
		time.Sleep(d.sleep)
	}
	if d.committed {
		d.w.Write(d.body)
	}
}

func (e *echo) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(r.Body)
	if err != nil {
		panic(http.ErrAbortHandler)
	}
	switch a, _ := w.(*Response); {
	case a == nil:
	case r.URL.Path == "/defer" && a.Defer(&deferredEcho{w: w, body: body}):
		return
	case r.URL.Path == "/linger" && a.Defer(&deferredEcho{w: w, body: body, sleep: e.sleep}):
		return
	case r.URL.Path == "/late":
		if time.Sleep(e.sleep); a.Defer(&deferredEcho{w: w, body: body}) {
			return
		}
	case r.URL.Path == "/detach":
		a.Detach()
		time.Sleep(e.sleep)
	case r.URL.Path == "/wait":
		select {
		case <-r.Context().Done():
		case <-time.After(e.sleep):
		}
	case r.URL.Path == "/slow":
		time.Sleep(e.sleep)
	}
	w.Write(body)
}

func (e *echo) commit(round []Deferred) {
	e.mu.Lock()
	e.rounds = append(e.rounds, len(round))
	e.mu.Unlock()
	time.Sleep(time.Duration(e.commitTime.Load()))
	for _, d := range round {
		d.(*deferredEcho).committed = true
	}
}

func (e *echo) roundSizes() []int {
	e.mu.Lock()
	defer e.mu.Unlock()
	return slices.Clone(e.rounds)
}

func (e *echo) start(t *testing.T, ln net.Listener, loops int, web *http.Server) {
	web.Handler, web.MaxHeaderBytes, web.WriteTimeout, web.IdleTimeout = e, 64<<10, 2*time.Hour, 2*time.Hour
	e.Server = New(web, ln, Options{
		Loops: loops, Commit: e.commit, Logger: slog.New(slog.DiscardHandler),
		IsPlain: func(_, path string) bool { return path != "/other" },
	})
	go e.Serve()
	t.Cleanup(func() { e.Close() })
}

// inVirtualTime runs a test against one loop, on connections in memory.
func inVirtualTime(t *testing.T, test func(t *testing.T, e *echo)) {
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(3 * time.Hour) }) // lets the handlers finish
		ln := bufconn.Listen(64 << 10)
		e := &echo{dial: ln.Dial, sleep: time.Hour}
		e.start(t, ln, 1, &http.Server{ReadHeaderTimeout: headerTimeout, ReadTimeout: readTimeout})
		test(t, e)
	})
}

func listenTCP(t *testing.T) net.Listener {
	if runtime.GOOS != "linux" {
		t.Skip("only Linux has an event loop for TCP")
	}
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	return ln
}

type client struct {
	net.Conn
	from *bufio.Reader
}

// send connects and sends text.
func (e *echo) send(t *testing.T, text string) client {
	c, err := e.dial()
	require.NoError(t, err)
	t.Cleanup(func() { c.Close() })
	synctest.Wait() // for the server to park the connection
	_, err = io.WriteString(c, text)
	require.NoError(t, err)
	return client{c, bufio.NewReader(c)}
}

// receive returns the body of the next response, or the error.
func (c client) receive() string {
	resp, err := http.ReadResponse(c.from, nil)
	if err != nil {
		return err.Error()
	}
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		return err.Error()
	}
	return string(body)
}

// sendTogether sends n requests that become ready in the same poll.
func (e *echo) sendTogether(t *testing.T, n int, path string) (clients []client) {
	for range n {
		clients = append(clients, e.send(t, ""))
	}
	defer e.send(t, post("/slow", "")).Close() // occupies the loop meanwhile
	synctest.Wait()
	for i, c := range clients {
		io.WriteString(c, post(path, fmt.Sprint(i)))
	}
	time.Sleep(2 * watchdogInterval)
	synctest.Wait()
	return clients
}

func TestRoundSharesOneCommit(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, e *echo) {
		for i, c := range e.sendTogether(t, 20, "/defer") {
			require.Equal(t, fmt.Sprint(i), c.receive())
		}
		require.Equal(t, []int{20}, e.roundSizes())
	})
}

// A bystander waits for the watchdog at most once, however many slow requests are ahead of it.
func TestSlowRequestsDoNotBlockOthers(t *testing.T) {
	for path, limit := range map[string]time.Duration{
		"/detach": 0, "/wait": 0, "/slow": 2 * watchdogInterval, "/defer": 2 * watchdogInterval,
	} {
		inVirtualTime(t, func(t *testing.T, e *echo) {
			e.commitTime.Store(int64(time.Hour))
			slow := e.sendTogether(t, 50, path)
			for _, bystander := range []string{"/", "/other"} {
				began := time.Now()
				require.Equal(t, "x", e.send(t, post(bystander, "x")).receive())
				require.LessOrEqual(t, time.Since(began), limit, path)
			}
			for i, c := range slow {
				require.Equal(t, fmt.Sprint(i), c.receive(), path)
			}
		})
	}
}

// A handler that waits on its context gives up the loop at once.
func TestDoneDetaches(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, e *echo) {
		e.send(t, post("/wait", "a"))
		began := time.Now()
		require.Equal(t, "b", e.send(t, post("/", "b")).receive())
		require.Zero(t, time.Since(began))
	})
}

// A body that ends exactly with a read does not keep its connection off the loop.
func TestLargeBodiesJoinRounds(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, e *echo) {
		c, body := e.send(t, ""), strings.Repeat("x", 2*bufferSize)
		for range 3 {
			io.WriteString(c, post("/defer", body))
			require.Equal(t, body, c.receive())
			synctest.Wait()
		}
		require.Len(t, e.roundSizes(), 3)
	})
}

// delayBehind sends a request whose commit takes commitTime, and returns how long a request to path
// has to wait for it.
func (e *echo) delayBehind(t *testing.T, commitTime time.Duration, path string) time.Duration {
	e.commitTime.Store(int64(commitTime))
	c := e.send(t, post("/defer", "a"))
	synctest.Wait()
	began := time.Now()
	require.Equal(t, "b", e.send(t, post(path, "b")).receive())
	took := time.Since(began)
	require.Equal(t, "a", c.receive())
	time.Sleep(time.Second)
	return took
}

const fastCommit = slowCommit / 10

// Once a commit has been slow, the loop does not wait for the next ones, until one is fast again.
func TestSlowCommitsLeaveTheLoop(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, e *echo) {
		require.Equal(t, fastCommit, e.delayBehind(t, fastCommit, "/other"))
		require.Equal(t, 2*watchdogInterval, e.delayBehind(t, time.Second, "/other"))
		require.Zero(t, e.delayBehind(t, time.Second, "/other"))
		require.Zero(t, e.delayBehind(t, fastCommit, "/other"))
		require.Equal(t, fastCommit, e.delayBehind(t, fastCommit, "/other"))
	})
}

func TestPlacement(t *testing.T) {
	var p placement
	require.False(t, p.aside(largeRound), "there are only producers")
	p.served()
	require.True(t, p.aside(1), "consumers have a backlog")
	p.waited()
	require.False(t, p.aside(1), "consumers are waiting")
	require.True(t, p.aside(largeRound))
	p.begin(largeRound)
	require.True(t, p.aside(1), "the round is likely to grow")
	for range recentRounds {
		p.begin(largeRound)
	}
	require.False(t, p.aside(1), "the consumers have left")
}

// The requests that arrive during a flusher's commit share the next one.
func TestFlusherGathersTheNextRound(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, e *echo) {
		e.delayBehind(t, slowCommit+fastCommit, "/")
		var clients []client
		for i := range 5 {
			clients = append(clients, e.send(t, post("/defer", fmt.Sprint(i))))
		}
		for i, c := range clients {
			require.Equal(t, fmt.Sprint(i), c.receive())
		}
		require.Equal(t, []int{1, 1, 4}, e.roundSizes())
	})
}

// A commit that hangs does not keep later requests from theirs, which may refuse them at once.
func TestStuckFlusherIsBypassed(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, e *echo) {
		e.commitTime.Store(int64(time.Hour))
		for range 3 { // on the loop, then beside it
			e.send(t, post("/defer", "a"))
			time.Sleep(time.Second)
		}
		e.commitTime.Store(0)
		began := time.Now()
		require.Equal(t, "b", e.send(t, post("/defer", "b")).receive())
		require.LessOrEqual(t, time.Since(began), 2*watchdogInterval)
	})
}

// The watchdog does not add a flusher while one is making progress, and the loop starts one at
// once when there is none.
func TestOneFlusherAtATime(t *testing.T) {
	const commitTime = slowCommit + fastCommit
	inVirtualTime(t, func(t *testing.T, e *echo) {
		e.delayBehind(t, commitTime, "/")
		began := time.Now()
		for range 100 {
			e.send(t, post("/defer", "a"))
			time.Sleep(commitTime / 7)
		}
		synctest.Wait()
		require.Len(t, e.roundSizes(), 2+int(time.Since(began)/commitTime))
		time.Sleep(time.Second)
		began = time.Now()
		require.Equal(t, "b", e.send(t, post("/defer", "b")).receive())
		require.Equal(t, commitTime, time.Since(began))
	})
}

// A commit counts as slow as soon as it is stuck, not only once it has returned.
func TestStuckCommitStopsTheLoopOnce(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, e *echo) {
		e.commitTime.Store(int64(time.Hour))
		e.send(t, post("/defer", "a"))
		time.Sleep(time.Second)
		require.Zero(t, e.delayBehind(t, time.Second, "/"))
	})
}

// A handler may defer its request after the watchdog has replaced it, while the loop is idle (L2).
func TestLateDeferIsCommitted(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, e *echo) {
		require.Equal(t, "a", e.send(t, post("/late", "a")).receive())
		require.Equal(t, []int{1}, e.roundSizes())
	})
}

// A request that waits after its commit does not hold up the rest of a flusher's round.
func TestDetachFromFlusher(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, e *echo) {
		e.delayBehind(t, slowCommit+fastCommit, "/")
		e.send(t, post("/defer", "a"))
		e.send(t, post("/linger", "b"))
		began := time.Now()
		require.Equal(t, "c", e.send(t, post("/defer", "c")).receive())
		require.Less(t, time.Since(began), e.sleep)
		require.Equal(t, []int{1, 1, 2}, e.roundSizes())
	})
}

// slowPoller takes long over the polls within a round, as if the thread had lost its processor.
type slowPoller struct{ poller }

func (p slowPoller) wait(dst []event, block bool) []event {
	if !block {
		time.Sleep(3 * watchdogInterval)
	}
	return p.poller.wait(dst, block)
}

// The watchdog stands down if it finds the loop polling. It must be back for the round's commit.
func TestCommitAfterSlowPollIsWatched(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, e *echo) {
		synctest.Wait()
		l := e.listener.(*listener).loops[0]
		l.socketsMu.Lock()
		l.poller = slowPoller{l.poller}
		l.socketsMu.Unlock()
		e.commitTime.Store(int64(time.Hour))
		hung := e.send(t, post("/defer", "a"))
		time.Sleep(time.Second)
		began := time.Now()
		require.Equal(t, "b", e.send(t, post("/", "b")).receive())
		require.Zero(t, time.Since(began))
		require.Equal(t, "a", hung.receive())
	})
}

// The timeouts of the first request start when the connection opens, as with net/http, even if
// net/http reads the rest of the head.
func TestTimeoutsBeginWithTheConnection(t *testing.T) {
	request := post("/", "xy")
	for text, timeout := range map[string]time.Duration{
		"": headerTimeout, request[:8]: headerTimeout, request[:len(request)-1]: readTimeout,
	} {
		inVirtualTime(t, func(t *testing.T, e *echo) {
			opened := time.Now()
			c := e.send(t, "")
			time.Sleep(2 * time.Second)
			io.WriteString(c, text)
			io.Copy(io.Discard, c)
			require.Equal(t, timeout, time.Since(opened), text)
		})
	}
}

// The loop ends even if its last connection is closed while it waits for a flusher. Otherwise
// synctest reports a deadlock.
func TestCloseWithRequestsDeferred(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, e *echo) {
		e.delayBehind(t, slowCommit+fastCommit, "/")
		for range 2 {
			e.send(t, post("/defer", "a"))
			synctest.Wait()
		}
		e.Close()
		time.Sleep(time.Second)
		require.Equal(t, []int{1, 1, 1}, e.roundSizes(), "L2")
	})
}

// The placement learns of every request that a commit on the loop would delay. That includes those
// of net/http, because the loop polls for them too.
func TestPlacementSeesOtherRequests(t *testing.T) {
	for path, want := range map[string]bool{"/defer": false, "/other": true, "/detach": true} {
		inVirtualTime(t, func(t *testing.T, e *echo) {
			e.sleep = time.Second
			c := e.send(t, "")
			for range 2 {
				io.WriteString(c, post(path, "a"))
				require.Equal(t, "a", c.receive())
				synctest.Wait()
			}
			require.Equal(t, want, e.sawOthers(), path)
		})
	}
	e, c := overTCP(t)
	for began := time.Now(); !e.sawOthers(); { // the watchdog may take a request off the loop
		require.Less(t, time.Since(began), hang)
		io.WriteString(c, post("/", "a"))
		require.Equal(t, "a", c.receive())
	}
}

func (e *echo) sawOthers() bool {
	l := e.listener.(*listener).loops[0]
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.placement.others > 0
}

// overTCP starts one loop and connects to it. It is for tests in which a response must not detach
// its connection, as every write to an emulated one does.
func overTCP(t *testing.T) (*echo, client) {
	ln, e := listenTCP(t), new(echo)
	e.start(t, ln, 1, &http.Server{ReadHeaderTimeout: hang, ReadTimeout: hang})
	c, err := net.Dial("tcp", ln.Addr().String())
	require.NoError(t, err)
	t.Cleanup(func() { c.Close() })
	return e, client{c, bufio.NewReader(c)}
}

// A client that pipelines gets only its first request served on the loop.
func TestPipeliningLeavesTheLoop(t *testing.T) {
	e, c := overTCP(t)
	for range 10 {
		io.WriteString(c, post("/", "a")+post("/defer", "b"))
		require.Equal(t, "ab", c.receive()+c.receive())
	}
	require.Empty(t, e.roundSizes())
}

// Under every mix of paths, sizes and pipelining, each client gets its own responses in order, and
// the loops end with the server.
func TestLoopsUnderLoad(t *testing.T) {
	ln := listenTCP(t)
	e := &echo{sleep: 3 * watchdogInterval}
	e.start(t, ln, 3, &http.Server{ReadHeaderTimeout: hang, ReadTimeout: hang})
	paths := []string{"/defer", "/", "/defer", "/defer", "/detach", "/defer", "/slow"}
	var clients sync.WaitGroup
	for id := range 32 {
		clients.Go(func() {
			for life := range testsize.Pick(2, 4, 20) { // descriptors are reused
				conn, err := net.Dial("tcp", ln.Addr().String())
				if !assert.NoError(t, err) {
					return
				}
				conn.SetDeadline(time.Now().Add(hang))
				c := client{conn, bufio.NewReader(conn)}
				for i := range 12 {
					e.commitTime.Store(int64(i / 11 * 3 * int(watchdogInterval)))
					var bodies []string
					var text strings.Builder
					for k := range 1 + (id+i)%3/2*3 {
						body := fmt.Sprint(id, life, i, k, strings.Repeat("x", (id*i)%29/28*300_000))
						bodies = append(bodies, body)
						text.WriteString(post(paths[(id+i+k)%len(paths)], body))
					}
					go func() {
						if io.WriteString(conn, text.String()); i == 11 {
							conn.(*net.TCPConn).CloseWrite()
						}
					}()
					for _, body := range bodies {
						got := c.receive()
						assert.True(t, got == body, "got %.40q, want %.40q", got, body)
					}
				}
				_, err = c.from.ReadByte()
				assert.Equal(t, io.EOF, err)
				conn.Close()
			}
		})
	}
	clients.Wait()
	require.NotEmpty(t, e.roundSizes())
	require.NoError(t, e.Shutdown(context.Background()))
	require.Eventually(t, func() bool {
		stacks := make([]byte, 1<<20)
		return !strings.Contains(string(stacks[:runtime.Stack(stacks, true)]), "plainhttp.(*")
	}, hang, time.Millisecond)
}

func TestSocketIsAConn(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	ln := newListener(listenTCP(t), Options{Loops: 1})
	defer ln.Close()
	nettest.TestConn(t, func() (ours, theirs net.Conn, stop func(), err error) {
		if theirs, err = net.Dial("tcp", ln.Addr().String()); err == nil {
			ours, err = ln.Accept()
		}
		require.IsType(t, &socket{}, ours)
		return ours, theirs, func() { ours.Close(); theirs.Close() }, err
	})
}
