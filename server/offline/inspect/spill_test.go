package inspect

import (
	"testing"

	"github.com/stretchr/testify/require"

	"narad/internal/record"
	"narad/internal/statefile"
)

// The report counts a spill log's messages. A missing spill log that the clean-shutdown marker
// lists is damage.
func TestSpillLog(t *testing.T) {
	m := fixture(t)
	var frames []byte
	for seq := range uint64(3) {
		message := record.Produce{Topic: "orders", Incarnation: "0123456789abcdef", Partition: 1, Payload: []byte("parked")}
		frames = record.AppendWALFrame(frames, seq+1, record.AppendSpilled(nil, record.Origin{Log: 1, Seq: seq}, message))
	}
	const dir = "ingress/parked/orders.0123456789abcdef.p00001"
	spilled := m.with("ingress/parked/", nil).with(dir+"/", nil).with(dir+"/00000000000000000001.wal", frames).with(dir+"/checkpoint", point(2))
	r := spilled.verify()
	require.Zero(t, r.Totals.Damage, "%+v", r.Findings)
	require.Equal(t, 1, findingsOf(r, "parked"))
	noted := spilled.with("ingress/detours/", nil).with("ingress/detours/orders.01.p00001.to00002", []byte{})
	require.Len(t, noted.verify().Findings, len(r.Findings), "a reroute marker is not an orphan")
	visit(r.Root, 0, func(n *Node, _ int) {
		if n.file == dir {
			require.Contains(t, n.Summary, "2 messages")
		}
	})

	require.Equal(t, 1, findingsOf(cut(spilled, dir+"/00000000000000000001.wal", len(frames)-1).verify(), "wal-tail-after-clean-stop"))
	mark, err := statefile.DecodeCleanMark(m.bytes(cleanName))
	require.NoError(t, err)
	mark.SpillLogs = []statefile.SpillEnd{{Log: "orders.0123456789abcdef.p00001", Start: 2, Next: 4}}
	b, err := statefile.EncodeCleanMark(mark)
	require.NoError(t, err)
	require.Zero(t, spilled.with(cleanName, b).verify().Totals.Damage)
	require.Equal(t, 1, findingsOf(m.with(cleanName, b).verify(), "parked-missing"))
	last := frames[len(frames)/3*2:]
	headless := spilled.without(dir+"/00000000000000000001.wal").with(dir+"/00000000000000000003.wal", last)
	require.Equal(t, 1, findingsOf(headless.with(cleanName, b).verify(), "wal-start-missing"))
}

// findingsOf counts the findings with the given code.
func findingsOf(r *Report, code string) (n int) {
	for _, f := range r.Findings {
		if f.Code == code {
			n++
		}
	}
	return n
}
