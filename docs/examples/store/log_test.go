package store

import (
	"crypto/rand"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/cryptotest"

	"narad/env"
	"narad/sim/storetest"
)

func TestLog(test *testing.T) {
	storetest.Run(test, storetest.Options{}, func(t *storetest.T) {
		cryptotest.SetGlobalRandom(test, uint64(t.Choose(1<<30)))
		var promised []string // what the log has called durable; it outlives the crashes
		t.CrashLoop(func(e *env.Env) {
			log, records, err := Open(storetest.NewOS(e).OpenFile)
			if err != nil {
				t.Fatal(err)
			}
			defer log.Close()
			t.Logf("recovered %q", records)
			// An append that a crash has interrupted may be there too.
			if len(records) < len(promised) || !slices.Equal(records[:len(promised)], promised) {
				t.Fatalf("the log has %q, but had promised %q", records, promised)
			}
			promised = records

			for t.More() {
				record := fmt.Sprint("r", len(promised), strings.Repeat(rand.Text(), t.Choose(28)))
				if err := log.Append(record); err != nil {
					t.Fatal(err)
				}
				t.Logf("appended %q", record)
				promised = append(promised, record)
			}
		})
	})
}
