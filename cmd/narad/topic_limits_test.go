package main

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/client"
)

func TestLimitsWarnOfSurprises(t *testing.T) {
	s := "--server=http://" + start(t, t.TempDir()).serving().addr
	for _, c := range []struct{ line, file, want string }{
		{line: "topic add exact --rate 10/s --burst 1s --concurrency 5 --weights a=2"},
		{line: "topic edit exact --rate none", want: "the burst of exact has no effect"},
		{line: "topic add idle --burst 1s", want: "the burst of idle has no effect"},
		{line: "topic add wide --max-in-flight 2 --plain"},
		{line: "topic edit wide --concurrency 6", want: "turned on --tracked and --durable-leases"},
		{line: "topic edit wide --concurrency 9", want: "only 2 leases per partition; raise it to 9"},
		{line: "topic edit wide --concurrency 1 --rate 1/m --weights a=2"},
		{line: "topic edit wide --key-rate 1/s", want: "in each of the 3 partitions"},
		{line: "apply -f -", file: "topics: {wide: {key-rate: 2/s}}", want: "in each of the 3 partitions"},
	} {
		r := narad(c.file, append(strings.Fields(c.line), s)...)
		require.Zero(t, r.status, r.stderr)
		require.Contains(t, r.stderr, c.want, c.line)
		require.Equal(t, c.want == "", r.stderr == "", "%s: %s", c.line, r.stderr)
	}
}

// The jobs of a node that is down may hold every place, so the limit alone is no explanation.
func TestInfoNamesUnavailablePartitionsBesideALimit(t *testing.T) {
	for _, partial := range []bool{false, true} {
		var out strings.Builder
		w := (&app{stdout: &out}).table()
		waiting := client.PartitionStats{Backlog: &client.Backlog{WaitingFor: "concurrency"}}
		addBacklogRows(w, client.Topic{Partial: partial, PartitionStats: []client.PartitionStats{waiting}})
		w.flush()
		require.Contains(t, out.String(), "concurrency")
		require.Equal(t, partial, strings.Contains(out.String(), "unavailable partitions"), out.String())
	}
}
