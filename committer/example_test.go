package committer_test

import (
	"fmt"
	"os"
	"path/filepath"

	"narad/committer"
	"narad/env"
)

func Example() {
	path, err := os.MkdirTemp("", "example")
	check(err)
	defer os.RemoveAll(path)
	e := env.OS()
	dir, err := e.FS().OpenRoot(path, false)
	check(err)
	defer dir.Close()
	check(os.Mkdir(filepath.Join(path, "orders-0"), 0o755))

	const identity = 42
	c, err := committer.Start(e, committer.Options{
		Root: dir,
		Path: func(k committer.Key) string { return fmt.Sprintf("%s-%d", k.Topic, k.Partition) },
		State: func(_ committer.Key, dst []int64) (committer.State, uint64, bool) {
			// Offsets 0 to 2 and 5 are settled. A real caller snapshots its lease table here.
			return committer.State{Committed: 2, Ahead: append(dst, 5)}, identity, true
		},
	})
	check(err)
	c.Dirty(committer.Key{Topic: "orders", Partition: 0})
	check(c.Close())

	partition, err := dir.OpenDir("orders-0")
	check(err)
	defer partition.Close()
	const highWatermark = 10
	s, _, err := committer.Recover(partition, identity, highWatermark)
	check(err)
	fmt.Println(s.Committed, s.Ahead)
	// Output: 2 [5]
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}
