package workload

import "testing"

// BenchmarkLong simulates three machines for ten minutes. sim-s/s is simulated seconds per real
// second.
func BenchmarkLong(b *testing.B) {
	var simulated float64
	for i := range b.N {
		r := Run(Options{Seed: uint64(i + 1), Profile: LongProfile})
		if r.Err != nil {
			b.Fatal(r.Err)
		}
		simulated += r.Simulated.Seconds()
	}
	b.ReportMetric(simulated/b.Elapsed().Seconds(), "sim-s/s")
}

// BenchmarkNode runs one seed of the default profile.
func BenchmarkNode(b *testing.B) {
	for i := range b.N {
		if r := Run(Options{Seed: uint64(i + 1)}); r.Err != nil {
			b.Fatal(r.Err)
		}
	}
}
