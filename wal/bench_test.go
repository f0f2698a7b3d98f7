package wal

import (
	"fmt"
	"runtime/metrics"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/env"
	"narad/env/vfs"
	"narad/internal/record"
	"narad/internal/testutil/testsize"
)

// Appends do not allocate in steady state, whichever task commits them.
func TestAppendDoesNotAllocate(t *testing.T) {
	if testsize.Race() {
		t.Skip("the race detector empties pools at random")
	}
	r := newRig(t)
	l, err := Open(r.env, r.dir().(hookDir).Dir, Options{})
	require.NoError(t, err)
	payload := make([]byte, 100)
	batch := [][]byte{payload, payload, payload}
	for range 50 {
		_, err := l.Append(batch...)
		require.NoError(t, err)
	}
	allocs := testing.AllocsPerRun(200, func() {
		l.Append(payload)
		l.Append(batch...)
	})
	require.Less(t, allocs, 0.5, "now and then an index grows by an entry")
	require.NoError(t, l.Close())
}

// Sequential reads do not allocate.
func TestReadDoesNotAllocate(t *testing.T) {
	l := newRig(t).open(Options{})
	payload := make([]byte, 1000)
	for range 20 {
		_, err := l.Append(payload, payload, payload, payload, payload, payload, payload, payload, payload, payload)
		require.NoError(t, err)
	}
	r := l.NewReader(1)
	r.Next()
	require.Zero(t, testing.AllocsPerRun(75, func() {
		r.Next()
		r.Buffered()
	}))
	require.NoError(t, r.Close())
	require.NoError(t, l.Close())
}

// BenchmarkGroupCommit measures how close the log comes to ideal group commit, in which every
// writer is in every sync. The baselines are bare write+fdatasync loops on the same file system,
// interleaved with the log in short rounds so that other disk activity slows them all equally. Each
// metric is a median over the rounds:
//
//	of-ideal     time of a bare sync ÷ time for every writer to append once, where the bare write
//	             appends one record per writer to a growing file
//	of-prepared  the same, overwriting zeros: the fastest the disk can go
//	of-bare      as of-ideal, with one record per bare write
//	of-barrier   time for as many goroutines to meet at a barrier, where the last to arrive writes
//	             and syncs the batch, ÷ time of the log
//	barrier      time of a bare sync ÷ time of that barrier: what remains of the ideal once all
//	             writers must be woken between syncs
//
// With preallocation, the log's time includes preparing segments.
func BenchmarkGroupCommit(b *testing.B) {
	for _, prepared := range []bool{false, true} {
		for _, size := range []int{100, 1024} {
			for _, writers := range []int{1, 16, 64, 256} {
				b.Run(fmt.Sprintf("prepared=%v/bytes=%d/writers=%d", prepared, size, writers), func(b *testing.B) {
					groupCommit(b, writers, make([]byte, size), Options{Preallocate: prepared, IdleRollBytes: 64 << 10})
				})
			}
		}
	}
}

const benchTurn = 100 // syncs per baseline, and records per writer, in each round

func groupCommit(b *testing.B, writers int, payload []byte, o Options) {
	d, err := vfs.OS{}.OpenRoot(b.TempDir(), false)
	require.NoError(b, err)
	defer d.Close()
	require.NoError(b, d.Mkdir("log"))
	dir, err := d.OpenDir("log")
	require.NoError(b, err)
	var syncs atomic.Int64
	o.OnDurable = func() { syncs.Add(1) }
	l, err := Open(env.OS(), dir, o)
	require.NoError(b, err)
	bare, ideal := newBaseline(b, d, "bare", payload, 1), newBaseline(b, d, "ideal", payload, writers)
	zeros := newBaseline(b, d, "zeros", payload, writers)
	zeros.prepare()
	meeting := newBaseline(b, d, "barrier", payload, writers)
	if o.Preallocate {
		meeting.prepare()
	}
	turn := startWriters(b, writers, func() error { _, err := l.Append(payload); return err })
	defer turn.stop()
	barrier := startWriters(b, writers, newBarrier(writers, meeting.sync).meet)
	defer barrier.stop()
	turn.run()
	barrier.run()
	if o.Preallocate { // advance to the first prepared segment
		require.Eventually(b, func() bool {
			require.NoError(b, l.SetCheckpoint(l.Next()))
			_, err := l.Append(make([]byte, 1024))
			require.NoError(b, err)
			l.mu.Lock()
			defer l.mu.Unlock()
			return l.tail.seg.prepared
		}, time.Minute, 10*time.Millisecond)
	}
	syncs.Store(0)
	var ofBare, ofIdeal, ofPrepared, ofBarrier, bound []float64
	var spent time.Duration
	var allocs uint64
	for b.Loop() {
		bareTook, idealTook, zerosTook := bare.turn(), ideal.turn(), zeros.turn()
		barrierTook := barrier.run()
		before := mallocs()
		took := turn.run()
		allocs += mallocs() - before
		spent += took
		ofBare = append(ofBare, float64(bareTook)/float64(took))
		ofIdeal = append(ofIdeal, float64(idealTook)/float64(took))
		ofPrepared = append(ofPrepared, float64(zerosTook)/float64(took))
		ofBarrier = append(ofBarrier, float64(barrierTook)/float64(took))
		bound = append(bound, float64(idealTook)/float64(barrierTook))
	}
	records := float64(b.N * benchTurn * writers)
	b.ReportMetric(median(ofIdeal), "of-ideal")
	b.ReportMetric(median(ofPrepared), "of-prepared")
	b.ReportMetric(median(ofBare), "of-bare")
	b.ReportMetric(median(ofBarrier), "of-barrier")
	b.ReportMetric(median(bound), "barrier")
	b.ReportMetric(records/float64(syncs.Load()), "records/sync")
	b.ReportMetric(records/spent.Seconds(), "records/s")
	b.ReportMetric(float64(allocs)/records, "allocs/record")
	require.NoError(b, l.Close())
	for _, y := range []*baseline{bare, ideal, zeros, meeting} {
		y.close()
	}
}

// mallocs returns the number of objects that the process has allocated.
func mallocs() uint64 {
	s := []metrics.Sample{{Name: "/gc/heap/allocs:objects"}}
	metrics.Read(s)
	return s[0].Value.Uint64()
}

// benchWriters is a set of goroutines that repeat an operation in rounds.
type benchWriters struct {
	begin []chan struct{}
	done  sync.WaitGroup
}

func startWriters(b *testing.B, writers int, do func() error) *benchWriters {
	w := &benchWriters{}
	for range writers {
		begin := make(chan struct{}, 1)
		w.begin = append(w.begin, begin)
		go func() {
			for range begin {
				for range benchTurn {
					if err := do(); err != nil {
						b.Error(err)
					}
				}
				w.done.Done()
			}
		}()
	}
	return w
}

func (w *benchWriters) run() time.Duration {
	start := time.Now()
	w.done.Add(len(w.begin))
	for _, c := range w.begin {
		c <- struct{}{}
	}
	w.done.Wait()
	return time.Since(start)
}

func (w *benchWriters) stop() {
	for _, c := range w.begin {
		close(c)
	}
}

// barrier releases its goroutines once all have arrived and the last has synced. It wakes them
// through a relay, the fastest method we know.
type barrier struct {
	sync    func() error
	writers int
	relay   env.Relay
	end     *env.Waiter // nobody waits for it

	mu    sync.Mutex // guards the fields below
	idle  []*env.Waiter
	there []*env.Waiter
}

func newBarrier(writers int, sync func() error) *barrier {
	r := &barrier{sync: sync, writers: writers, end: env.OS().NewWaiter()}
	for range writers {
		r.idle = append(r.idle, env.OS().NewWaiter())
	}
	return r
}

func (r *barrier) meet() (err error) {
	r.mu.Lock()
	w := r.idle[len(r.idle)-1]
	r.idle = r.idle[:len(r.idle)-1]
	r.there = append(r.there, w)
	last := len(r.there) == r.writers
	r.mu.Unlock()
	if last {
		err = r.sync()
		for _, w := range r.there {
			r.relay.Add(w)
		}
		r.there = r.there[:0]
		r.relay.Start(r.end, env.Forever)
	}
	w.Park()
	r.mu.Lock()
	r.idle = append(r.idle, w)
	r.mu.Unlock()
	return err
}

func median(list []float64) float64 {
	slices.Sort(list)
	return list[len(list)/2]
}

// baseline is a file that receives bare writes and syncs.
type baseline struct {
	b      testing.TB
	file   vfs.File
	frames []byte
	at     int64
	limit  int64 // offset at which writes wrap around; 0 lets the file grow
}

func newBaseline(b testing.TB, d vfs.Dir, name string, payload []byte, records int) *baseline {
	f, err := d.Create(name)
	require.NoError(b, err)
	y := &baseline{b: b, file: f}
	for range records {
		y.frames = record.AppendWALFrame(y.frames, 1, payload)
	}
	return y
}

// prepare zeroes the file in advance.
func (y *baseline) prepare() {
	y.limit = 8 << 20
	_, err := y.file.WriteAt(make([]byte, y.limit), 0)
	require.NoError(y.b, err)
	require.NoError(y.b, y.file.Sync())
}

func (y *baseline) turn() time.Duration {
	start := time.Now()
	for range benchTurn {
		y.file.WriteAt(y.frames, y.next())
		if err := y.file.Sync(); err != nil {
			y.b.Fatal(err)
		}
	}
	return time.Since(start)
}

// next returns the offset of the next write.
func (y *baseline) next() int64 {
	if y.limit > 0 && y.at+int64(len(y.frames)) > y.limit {
		y.at = 0
	}
	at := y.at
	y.at += int64(len(y.frames))
	return at
}

// sync writes and syncs once, as the log does.
func (y *baseline) sync() error {
	if both, ok := y.file.(vfs.SyncWriter); ok {
		return both.WriteAtSync(y.frames, y.next())
	}
	if _, err := y.file.WriteAt(y.frames, y.next()); err != nil {
		return err
	}
	return y.file.Sync()
}

func (y *baseline) close() { require.NoError(y.b, y.file.Close()) }

// BenchmarkOpen measures opening a log with a backlog of 64 MiB.
func BenchmarkOpen(b *testing.B) {
	path := b.TempDir()
	open := func(d time.Duration) *Log {
		dir, err := vfs.OS{}.OpenRoot(path, false)
		require.NoError(b, err)
		l, err := Open(env.OS(), dir, Options{CheckpointSync: d})
		require.NoError(b, err)
		return l
	}
	l := open(time.Second)
	batch := make([][]byte, 1000)
	for i := range batch {
		batch[i] = make([]byte, 1024)
	}
	for range 64 {
		_, err := l.Append(batch...)
		require.NoError(b, err)
	}
	require.NoError(b, l.Close())
	b.SetBytes(64 << 20)
	for b.Loop() {
		require.NoError(b, open(time.Second).Close())
	}
}
