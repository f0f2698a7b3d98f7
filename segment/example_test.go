package segment_test

import (
	"fmt"
	"os"

	"narad/env"
	"narad/segment"
)

func Example() {
	path, err := os.MkdirTemp("", "example")
	check(err)
	defer os.RemoveAll(path)
	e := env.OS()
	dir, err := e.FS().OpenRoot(path, false)
	check(err)
	defer dir.Close()

	log, err := segment.Open(e, dir, segment.Options{Codec: segment.CodecZstd})
	check(err)
	defer log.Close()

	// A record with an origin is stored once, however often it is sent.
	recs := []segment.Record{{Payload: []byte("hello"), Origin: segment.Origin{Log: 1, Seq: 7}}}
	for range 2 {
		_, err = log.CommitOnce(recs, nil)
		check(err)
	}

	for offset := log.Oldest(); offset < log.HighWatermark(); offset++ {
		r, err := log.Read(offset)
		check(err)
		fmt.Printf("%d %s\n", offset, r.Payload)
	}
	// Output: 0 hello
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}
