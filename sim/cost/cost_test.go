package cost

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/sim"
	"narad/sim/history"
)

func TestKindOf(t *testing.T) {
	for file, kind := range map[string]string{
		"data/clock": "clock",
		"data/ingress/produce/00000000000000000007.wal":     "ingress/*.wal",
		"data/groups/00000000000000000007.wal":              "groups/*.wal",
		"data/topics/t2/p00001/consumer.ahead.tmp":          "topics/consumer.ahead",
		"data/topics/t2/p00001/ledger-0a1b2c3d4e5f6a7b.run": "topics/ledger-*.run",
		"data/new/acks-17.log":                              "new/acks-*.log",
	} {
		require.Equal(t, kind, KindOf(file))
	}
}

// calls returns a history in which the nth call lasts from n to n+1 ms. Each is "OP MESSAGE HANDLE".
func calls(lines ...string) (list []history.Call) {
	for i, line := range lines {
		words, at := strings.Fields(line), time.Duration(i)*time.Millisecond
		list = append(list, history.Call{
			Op: history.Op(words[0]), Outcome: history.OK, Start: at, End: at + time.Millisecond,
			Topic: "t", Message: words[1], Handle: words[2],
		})
	}
	return list
}

func TestMeasure(t *testing.T) {
	all := calls(
		"produce a -", "produce b -", "produce b -",
		"deliver a 1", "nack - 1", "deliver a 2", "ack - 2", // no duplicate
		"deliver b 3", "deliver b 4", // its lease has ended
		"deliver a 5", "produce c -") // both after the period
	s := Measure(Period{
		End:     9 * time.Millisecond,
		Drained: true,
		Before:  map[sim.CallPlace]sim.PlaceCount{{File: "x", Op: sim.OpSync}: {Passed: 10}},
		After: map[sim.CallPlace]sim.PlaceCount{
			{File: "x", Op: sim.OpSync}:    {Passed: 14},
			{File: "y", Op: sim.OpSyncDir}: {Passed: 2},
			{File: "x", Op: sim.OpRename}:  {Passed: 1},
			{File: "x", Op: sim.OpRead}:    {Passed: 1, Bytes: 100},
		},
	}, all)
	for part, want := range map[Part]float64{
		{Jobs, ""}: 2, {Syncs, ""}: 3, {Syncs, "x"}: 2, {Syncs, directories}: 1, {NameChanges, "x"}: 0.5,
		{Read, "x"}: 50, {FileCalls, ""}: 4, {Duplicates, ""}: 2, {UndoneAcks, ""}: 1, {DeliveryP99, ""}: 7,
	} {
		require.Equal(t, want, s[part], part)
	}

	always := func(Copy) bool { return true }
	require.Equal(t, Probe{1, 2 * time.Millisecond}, NewProbe(all, 0, 9*time.Millisecond, always))
	require.Zero(t, NewProbe(all, 0, time.Second, always), "it has come back already")
	require.Zero(t, NewProbe(all, 8*time.Millisecond, 9*time.Millisecond, always), "of an earlier process")
}

func TestUndoneAcksNeedEveryRun(t *testing.T) {
	drained, undrained := Sample{{Jobs, ""}: 1, {UndoneAcks, ""}: 9}, Sample{{Jobs, ""}: 1}
	require.Contains(t, Summarize([]Sample{drained}), UndoneAcks)
	require.NotContains(t, Summarize([]Sample{drained, undrained}), UndoneAcks)
}

func TestTable(t *testing.T) {
	sample := func(big, steady, changed float64) Sample {
		return Sample{
			{Syncs, ""}: big + steady + changed, {Syncs, "big"}: big, {Syncs, "steady"}: steady, {Syncs, "changed"}: changed,
		}
	}
	c := Comparison{Columns: []Column{
		{Setting: "x=1", Figures: Summarize([]Sample{sample(1000, 1, 0), sample(2000, 1, 0)})},
		{Setting: "x=2", Figures: Summarize([]Sample{sample(1000, 1, 0.25)})},
		{Setting: "x=3", Figures: Summarize(nil)},
	}}
	var table strings.Builder
	c.WriteTable(&table)
	require.Equal(t, `                x=1                   x=2     x=3
syncs per job   1,501 (1,001–2,001)   1,001   –
  big           1,500 (1,000–2,000)   1,000   –
  changed       0                     0.25    –
`, table.String())
}
