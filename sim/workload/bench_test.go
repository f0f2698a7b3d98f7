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

// BenchmarkSeed runs one seed of each main profile. Seeds differ widely, so compare two builds at
// the same count, as with -benchtime 100x.
func BenchmarkSeed(b *testing.B) {
	for _, profile := range []Profile{NodeProfile, ClusterProfile, ReplicasProfile} {
		b.Run(string(profile), func(b *testing.B) {
			for i := range b.N {
				if r := Run(Options{Seed: uint64(i + 1), Profile: profile}); r.Err != nil {
					b.Fatal(r.Err)
				}
			}
		})
	}
}
