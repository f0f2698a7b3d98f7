package sim

import (
	"runtime"
	"sync"
	"sync/atomic"
)

// RunParallel calls fn(0) through fn(n-1) on up to GOMAXPROCS goroutines and waits for them all.
func RunParallel(n int, fn func(i int)) {
	var next atomic.Int64
	var wait sync.WaitGroup
	for range min(n, runtime.GOMAXPROCS(0)) {
		wait.Go(func() {
			for i := int(next.Add(1)) - 1; i < n; i = int(next.Add(1)) - 1 {
				fn(i)
			}
		})
	}
	wait.Wait()
}
