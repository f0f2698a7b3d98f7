package ledger

import (
	"io/fs"
	"slices"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/env/vfs"
	"narad/sim/disk"
)

// fileStep is an operation on a ledger's files.
type fileStep struct {
	name string
	mark int64 // of the journal afterwards
	do   func() error
}

// lifeCycle uses dir as the ledger of a single node, and then as that of a replica.
func lifeCycle(dir vfs.Dir) []fileStep {
	var run Run
	spill := func(s Spill) (err error) {
		run, err = writeRun(dir, &s)
		return err
	}
	state := func(mark int64) State { return State{Mark: mark, Runs: []Run{run}} }
	j, m := Journal{Identity: identity}, Mirror{Identity: identity}
	var chain Chain
	sent := chain.Checkpoint(identity, State{Mark: 4})
	batch, at := chain.Batch(Batch{State: State{Mark: 5}})
	id := RunID(sent)

	return []fileStep{
		{"spill", 0, func() error { return spill(Spill{ID: 1, Entries: []Entry{{}}}) }},
		{"merge", 0, func() error {
			return spill(Spill{ID: 2, Entries: []Entry{{Offset: 1}}, Merge: []Run{run}})
		}},
		{"checkpoint", 2, func() error { return j.Checkpoint(dir, state(2)) }},
		{"append", 3, func() error {
			if err := j.Append(dir, Batch{State: state(3)}); err != nil {
				return err
			}
			return j.End().Sync(dir)
		}},
		{"verify", 3, func() error { _, err := verify(dir, identity); return err }},
		{"verify runs", 3, func() error { return VerifyRuns(dir, run) }},
		{"load", 3, func() error { return m.Load(dir) }},
		{"later chunk", 3, func() error { return WriteChunk(dir, id, 9, sent[9:]) }},
		{"first chunk", 3, func() error { return WriteChunk(dir, id, 0, sent[:9]) }},
		{"reset", 3, func() error { return m.ResetFromRun(dir, id) }},
		{"save", 4, func() error { return m.Save(dir) }},
		{"mirror a batch", 4, func() error { return m.Append(at, batch) }},
		{"save again", 5, func() error { return m.Save(dir) }},
		{"quarantine", 0, func() error { return Quarantine(dir) }},
	}
}

// Whichever call fails, its operation reports that error, which is not damage, and leaves no
// partial run or journal. Only the end file is optional. What succeeds is durable.
func TestEveryFileCallFails(t *testing.T) {
	writesEnd := []string{"checkpoint", "append", "save", "save again"}
	partial := map[string]string{
		"spill": Run{ID: 1}.Name(), "merge": Run{ID: 2}.Name(), "checkpoint": JournalName + ".tmp",
	}
	for failing, left := 1, 0; left <= 0; failing++ {
		d, armed := disk.New(disk.Adversarial), false
		dir, err := disk.FS(d, func(disk.Op) error {
			if armed {
				if left--; left == 0 {
					return syscall.EIO
				}
			}
			return nil
		}).OpenRoot("p", true)
		require.NoError(t, err)

		left = failing
		for _, step := range lifeCycle(dir) {
			armed = true
			err := step.do()
			armed = false
			if err != nil || left <= 0 && !slices.Contains(writesEnd, step.name) {
				require.ErrorIs(t, err, syscall.EIO, "%s, call %d", step.name, failing)
				if name, found := partial[step.name]; found {
					_, err = dir.Stat(name)
					require.ErrorIs(t, err, fs.ErrNotExist, "%s, call %d", step.name, failing)
				}
				break
			}

			s, _, err := Read(dir, identity)
			require.NoError(t, err)
			require.Equal(t, step.mark, s.Mark, "%s, call %d", step.name, failing)
			files, err := dir.List()
			require.NoError(t, err)
			for _, f := range files {
				if f.Name != EndName {
					require.Empty(t, d.AtRisk("p/"+f.Name, 0, -1), "%s, call %d", step.name, failing)
				}
			}
			if left <= 0 {
				break
			}
		}
	}
}

// Files whose names are not exactly those of runs are never removed as garbage.
func TestParseRunName(t *testing.T) {
	name := Run{ID: 0xabc}.Name()
	id, ok := ParseRunName(name)
	require.True(t, ok)
	require.EqualValues(t, 0xabc, id)
	for _, other := range []string{"abc", "ledger-abc.run", name + QuarantineSuffix} {
		_, ok = ParseRunName(other)
		require.False(t, ok, other)
	}
}
