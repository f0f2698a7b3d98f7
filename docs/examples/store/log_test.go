package store

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"narad/env"
	"narad/sim/storetest"
)

func TestLog(t *testing.T) {
	storetest.Run(t, storetest.Options{}, func(t *storetest.T) {
		var promised []string // what the log has called durable; it outlives the crashes
		t.CrashLoop(func(e *env.Env) {
			dir, err := e.FS().OpenRoot("data", true)
			if err != nil {
				t.Fatal(err)
			}
			log, records, err := Open(dir)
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
				record := fmt.Sprint("r", len(promised), strings.Repeat(".", t.Choose(700)))
				if err := log.Append(record); err != nil {
					t.Fatal(err)
				}
				t.Logf("appended %q", record)
				promised = append(promised, record)
			}
		})
	})
}
