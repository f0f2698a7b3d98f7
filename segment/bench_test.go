package segment

import (
	"fmt"
	"testing"

	"narad/env"
	"narad/internal/record"
)

// BenchmarkCommit commits on the real file system, so it measures mostly the sync.
func BenchmarkCommit(b *testing.B) {
	for _, n := range []int{1, 64, 1024} {
		b.Run(fmt.Sprint(n), func(b *testing.B) {
			dir, _ := realDir(b)
			l := open(b, dir.Dir, Options{})
			r := recs(0, n, 1000)
			b.SetBytes(int64(n * 1000))
			b.ReportAllocs()
			for b.Loop() {
				if _, err := l.Commit(r); err != nil {
					b.Fatal(err)
				}
			}
			b.ReportMetric(float64(n*b.N)/b.Elapsed().Seconds(), "records/s")
		})
	}
}

// BenchmarkCommitOrigins commits records with origins, as the engine does, to a partition that gets
// every WAL record or every 50th. bytes/record is the space that the origins add.
func BenchmarkCommitOrigins(b *testing.B) {
	for _, step := range []uint64{0, 1, 50} {
		b.Run(fmt.Sprintf("step=%d", step), func(b *testing.B) {
			dir, _ := realDir(b)
			l := open(b, dir, Options{})
			batch, seq, bytes := recs(0, 256, 100), uint64(1), int64(0)
			for b.Loop() {
				for i := range batch {
					if step > 0 {
						batch[i].Origin = record.Origin{Log: 1<<32 | 1, Seq: seq}
						seq += step
					}
				}
				if _, err := l.Commit(batch); err != nil {
					b.Fatal(err)
				}
			}
			l.mu.Lock()
			defer l.mu.Unlock()
			for _, s := range l.segs {
				bytes += s.size
			}
			b.ReportMetric(float64(bytes)/float64(l.hw.Load()), "bytes/record")
		})
	}
}

func BenchmarkBounds(b *testing.B) {
	dir, _ := realDir(b)
	l := open(b, dir.Dir, Options{})
	commit(b, l, 0, recs(0, 1, 1000)...)
	b.ReportAllocs()
	for end := int64(2); b.Loop(); end++ {
		l.bounds.advance(end, true, 1)
	}
	l.bounds.now.End, l.bounds.dirty = 1, false
}

// BenchmarkCommitParallel commits single records from many callers, which share syncs.
func BenchmarkCommitParallel(b *testing.B) {
	dir, _ := realDir(b)
	l := open(b, dir.Dir, Options{})
	b.SetParallelism(64)
	b.ReportAllocs()
	b.RunParallel(func(p *testing.PB) {
		r := recs(0, 1, 1000)
		for p.Next() {
			if _, err := l.Commit(r); err != nil {
				b.Error(err)
				return
			}
		}
	})
}

func fill(b *testing.B, frame, records int, o Options) hooked {
	dir, _ := memDir(b) // syncs cost nothing here
	l := open(b, dir.Dir, o)
	for i := 0; i < records; i += frame {
		if _, err := l.Commit(recs(i, frame, 1000)); err != nil {
			b.Fatal(err)
		}
	}
	if err := l.Close(); err != nil {
		b.Fatal(err)
	}
	return dir
}

func BenchmarkSequentialRead(b *testing.B) {
	for _, frame := range []int{1, 64} {
		b.Run(fmt.Sprintf("frame=%d", frame), func(b *testing.B) {
			const n = 16384
			dir := fill(b, frame, n, Options{SegmentBytes: 4 << 20})
			l := open(b, dir.Dir, Options{})
			b.SetBytes(1000)
			b.ReportAllocs()
			off := int64(0)
			for b.Loop() {
				if _, err := l.Read(off % n); err != nil {
					b.Fatal(err)
				}
				off++
			}
		})
	}
}

// BenchmarkOpen shows that the cost of Open depends on the newest segment, not on the whole log.
func BenchmarkOpen(b *testing.B) {
	for _, segments := range []int{1, 16, 64} {
		b.Run(fmt.Sprintf("segments=%d", segments), func(b *testing.B) {
			const size = 1 << 20
			dir := fill(b, 64, segments*1024, Options{SegmentBytes: size})
			b.ReportAllocs()
			for b.Loop() {
				l, err := Open(env.OS(), dir.Dir, Options{SegmentBytes: size})
				if err != nil {
					b.Fatal(err)
				}
				l.Close()
			}
		})
	}
}
