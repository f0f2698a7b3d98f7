package main

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestErrorsNameFlags(t *testing.T) {
	s := "--server=http://" + start(t, t.TempDir()).serving().addr
	for _, setup := range []string{
		"topic add a --plain", "topic add max_deliveries --tracked", `topic add strict --schema {"required":["delay_ms"]}`,
		"topic add late --parent a --delay 1h", "pub a x",
	} {
		require.Zero(t, narad("", append(strings.Fields(setup), s)...).status, setup)
	}
	for line, want := range map[string]string{
		"topic add b --retention 5m":                          "--retention is 5m, must be 0 (forever) or at least 1h",
		"topic edit a --max-in-flight -500":                   "--max-in-flight is -500, must be 1 to 1048576",
		"topic edit a --partitions 1":                         "--partitions is 1, but the topic has 3",
		"topic add b --partitions 2 --plain":                  "--partitions is 2,",
		"topic add b --replicas 2":                            "--replicas is 2,",
		"topic add b --max-in-flight 900000 --durable-leases": "--max-in-flight is 900000, must be at most 131072 with --durable-leases",
		"topic add b --max-acked-ahead -1":                    "--max-acked-ahead is -1,",
		"topic add b --backoff 2h --retention 1h --expire":    "--backoff has a delay of 2h, which outlasts --retention of 1h;",
		"topic add b --backoff 400d":                          "--backoff has a delay of 400d, must be 0 to 365d",
		"topic add b --backoff " + strings.Repeat("1s,", 17):  "--backoff has 17 delays, must have at most 16",
		"topic add b --dedup-window 2d":                       "--dedup-window is 2d, must be 1ms to 1d",
		"topic add b --dedup-records 9999999":                 "--dedup-records is 9999999, must be 1 to 1000000",
		"topic add b --max-deliveries 2 --dead-letter b":      "its own --dead-letter;",
		"topic add b --delay 1s":                              "--delay requires --parent",
		"topic add max_deliveries":                            "max_deliveries",
		"topic edit a --visibility 1m":                        "also set --tracked",
		"topic edit a --max-deliveries 3":                     "set both --max-deliveries (1 to 1000) and --dead-letter,",
		"topic attach a strict --delay 400d":                  "--delay is 400d, must be between 0 and 365d",
		"topic attach a strict --lanes 3":                     "--remote-topic, --from, --lanes and --dry-run require --remote",
		"topic purge a -f":                                    "use --abandon to",
		"topic rm a -f":                                       "use --abandon to",
		"pub a x --delay 1s":                                  `run "narad topic edit a --tracked"`,
		"pub max_deliveries x --delay 400d":                   "--delay is ",
		"pub strict {}":                                       "delay_ms",
		"sub a --ack --visibility 1m":                         `run "narad topic edit a --tracked"`,
		"sub max_deliveries --ack --visibility 1d":            "--visibility must be",
	} {
		require.Contains(t, narad("", append(strings.Fields(line), s)...).stderr, want, line)
	}
}
