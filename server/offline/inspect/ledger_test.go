package inspect

import (
	"bytes"
	"os"
	"path/filepath"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/engine/ledger"
	"narad/internal/record"
)

const (
	ledgerPath = "topics/orders/p00000/ledger"
	endPath    = "topics/orders/p00000/ledger.end"
	runPath    = "topics/orders/p00000/ledger-0000000000000007.run"
)

// trackedFixture adds a ledger to the fixture, whose frontier is 6 and whose log ends at 16. Offset
// 7 is dying, 9 is due, 12 and 13 are delayed in a run whose first entry has been loaded, 14 is
// acked, and the intake has not reached 15.
func trackedFixture(t testing.TB, mark int64) *memory { return leasedFixture(t, mark, nil) }

func leasedFixture(t testing.TB, mark int64, leases map[int64]ledger.Lease) *memory {
	dir := t.TempDir()
	writeFixture(t, dir)
	d := openDir(t, filepath.Join(dir, "topics/orders/p00000"))
	runs, err := ledger.WriteRuns(d, new(sync.Mutex), &ledger.Spill{ID: 7, Entries: []ledger.Entry{
		{Offset: 9, DueMs: 500}, {Offset: 12, DueMs: 61_000}, {Offset: 13, DueMs: 62_000, Failures: 2},
	}})
	require.NoError(t, err)
	run := runs[0]
	run.Cursor, run.NextMs = 1, 61_000
	j := ledger.Journal{Identity: owner{known: true, incarnation: fixtureID}.identity()}
	s := ledger.State{Mark: mark, ClockMs: 1000, WallMs: baseMs, Runs: []ledger.Run{run}, Entries: []ledger.Entry{
		{Offset: 7, Failures: 3, Dying: record.MaxDeliveries}, {Offset: 9, DueMs: 500}, {Offset: 14},
	}}
	s.Leases = leases
	require.NoError(t, j.Checkpoint(d, s))
	s.Runs, s.Entries, s.Leases = nil, nil, nil
	require.NoError(t, j.Append(d, ledger.Batch{State: s, Settled: []int64{14}}))
	require.NoError(t, j.End().Sync(d))
	require.NoError(t, os.Remove(filepath.Join(dir, levelPath)))
	return load(t, dir)
}

func textOf(t *testing.T, m *memory, path string) string {
	r, err := m.run("/"+path, Options{Records: true})
	require.NoError(t, err)
	var b bytes.Buffer
	require.NoError(t, r.WriteText(&b))
	return b.String()
}

func TestLedgerCountsAndListing(t *testing.T) {
	m := trackedFixture(t, 15)
	require.Empty(t, m.verify().Findings)
	require.Contains(t, textOf(t, m, "topics/orders/p00000"), "2 to deliver, 2 delayed, 1 dying")
	journal := textOf(t, m, ledgerPath)
	require.Contains(t, journal, "4 messages open below offset 15, 2 of them in 1 run")
	require.Regexp(t, `\n +7 +2025-12-31T23:59:59.000Z +3 +max_deliveries\n`, journal)
	require.Regexp(t, `\n +13 +2026-01-01T00:01:01.000Z +2 +-\n`, textOf(t, m, runPath))

	// Of the offsets 6 to 13 in the damaged frame, four are open.
	require.Contains(t, textOf(t, flipped(m, log2, 40), "topics/orders/p00000"),
		"8 LOST (4 unconsumed); settled up to 6 and 3 ahead; 1 to deliver, 0 delayed, 0 dying")
}

func TestLeasedMessageIsStillToDeliver(t *testing.T) {
	m := leasedFixture(t, 15, map[int64]ledger.Lease{9: {Nonce: 1, UntilMs: 31_000, VisibilityMs: 30_000}})
	require.Contains(t, textOf(t, m, "topics/orders/p00000"), "2 to deliver, 2 delayed, 1 dying")
}

// Every changed byte of a ledger is reported at or before its position.
func TestLedgerEveryByte(t *testing.T) {
	m := trackedFixture(t, 15)
	for _, name := range []string{ledgerPath, runPath} {
		for at := range m.bytes(name) {
			found := flipped(m, name, at).verify().Findings
			require.Len(t, found, 1, "%s, byte %d", name, at)
			require.Equal(t, name, found[0].File)
			require.LessOrEqual(t, found[0].Offset, int64(at))
			if name == runPath {
				require.EqualValues(t, at/32*32, found[0].Offset)
				require.Equal(t, at >= 32, found[0].Repair == QuarantineLedger, "the first entry has been loaded")
			}
		}
	}
}

func TestLedgerFindings(t *testing.T) {
	m := trackedFixture(t, 15)
	torn := cut(m, ledgerPath, len(m.bytes(ledgerPath))-1)
	for _, c := range []struct {
		code    string
		files   *memory
		outcome Outcome
	}{
		{"ledger", flipped(m, ledgerPath, 30), Damaged},
		{"ledger_run", cut(m, runPath, 40), Damaged},
		{"ledger-run-missing", m.without(runPath), Damaged},
		{"ledger-above-log", trackedFixture(t, 17), Damaged},
		{"ledger", torn, Damaged},
		{"ledger", torn.without("clean"), Damaged},
		{"ledger-tail-after-clean-stop", torn.without(endPath), Clean},
		{"ledger-torn-tail", torn.without(endPath).without("clean"), Clean},
		{"ledger-missing", m.without(ledgerPath).without(runPath), Clean},
		{"ledger-end-ignored", flipped(m, endPath, 9), Clean},
		{"ledger-run-unused", m.with(ledgerPath+"-0000000000000008.run", []byte("x")), Clean},
		{"leftover", m.with(ledgerPath+".tmp", []byte("x")), Clean},
		{"leftover", m.with(ledgerPath+".clamp.tmp", nil), Clean},
		{"ledger-quarantined", m.with(runPath+ledger.QuarantineSuffix, []byte("x")), Clean},
	} {
		r := c.files.verify()
		require.Len(t, r.Findings, 1, c.code)
		require.Equal(t, c.code, r.Findings[0].Code)
		require.Equal(t, c.outcome, r.Outcome, c.code)
	}
}

func TestAttributesAreListed(t *testing.T) {
	a := record.Attributes{
		ID: "order-17", DelayMs: 30_000, Headers: map[string]string{"trace": "a\x1b"}, Hash: record.HashID("", "order-17"),
		DeadLetter: &record.DeadLetter{Topic: "jobs", Reason: record.Rejected, Failures: 1, Error: "no stock"},
	}
	const want = `[id order-17, idempotent, delay 30s, dead letter of jobs (rejected, 1 failure), error "no stock", trace=a\x1b]`
	m := fixture(t).with(wal2, record.AppendWALFrame(nil, 5, record.AppendProduce(nil, record.Produce{
		Topic: "orders", Incarnation: fixtureID, Payload: []byte("x"), Fields: a.Append(nil),
	})))
	require.Contains(t, textOf(t, m, wal2), want)
	require.NotContains(t, textOf(t, m, log1), "[id")
}
