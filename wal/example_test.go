package wal_test

import (
	"fmt"
	"os"

	"narad/env"
	"narad/wal"
)

func Example() {
	path, err := os.MkdirTemp("", "example")
	check(err)
	defer os.RemoveAll(path)
	e := env.OS()
	dir, err := e.FS().OpenRoot(path, false)
	check(err)

	log, err := wal.Open(e, dir, wal.Options{})
	check(err)
	defer log.Close()
	_, err = log.Append([]byte("one"), []byte("two"))
	check(err)

	// Process every record from the checkpoint onward, then advance the checkpoint.
	from, _ := log.Checkpoint()
	r := log.NewReader(from)
	defer r.Close()
	for {
		seq, payload, ok, err := r.Next()
		check(err)
		if !ok {
			break
		}
		fmt.Printf("%d %s\n", seq, payload)
	}
	check(log.SetCheckpoint(r.Position()))
	// Output:
	// 1 one
	// 2 two
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}
