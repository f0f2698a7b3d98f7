package bench

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/env"
	"narad/env/vfs"
	"narad/internal/testutil/testsize"
)

// The meter measures each write from the oldest ack that it covers. Acks after the snapshot belong
// to the next write.
func TestMeter(t *testing.T) {
	m := newMeter(1)
	m.ack(0)
	time.Sleep(2 * time.Millisecond)
	require.EqualValues(t, 1, m.snapshot(0))
	before := now()
	m.ack(0) // after the snapshot: belongs to the next write
	m.windowWritten(0)
	require.Len(t, m.latePage, 1)
	require.GreaterOrEqual(t, m.latePage[0], int64(2*time.Millisecond))
	m.writtenOut(0, time.Millisecond)
	require.GreaterOrEqual(t, m.lateDisk[0], m.latePage[0])
	m.writtenOut(0, time.Millisecond)
	require.Len(t, m.lateDisk, 1, "nothing was on its way")
	require.EqualValues(t, 2, m.snapshot(0))
	m.windowWritten(0)
	require.Len(t, m.latePage, 2)
	require.LessOrEqual(t, m.latePage[1], now()-before)
}

// Every design eventually syncs every ack.
func TestDesigns(t *testing.T) {
	for _, d := range []Design{twoCadences, eachTick, parallelTick} {
		t.Run(d.Name, func(t *testing.T) {
			e := env.OS()
			root, err := e.FS().OpenRoot(t.TempDir(), false)
			require.NoError(t, err)
			defer root.Close()
			d.T, d.D = 10*time.Millisecond, 20*time.Millisecond
			m := newMeter(3)
			require.NoError(t, makePartitions(root, 3))
			p, err := d.start(e, root, m)
			require.NoError(t, err)
			for i := range 3 {
				m.ack(i)
				p.Dirty(i)
			}
			require.NoError(t, primed(m, 3))
			require.Eventually(t, func() bool {
				m.mu.Lock()
				defer m.mu.Unlock()
				return len(m.lateDisk) == 3
			}, time.Minute, time.Millisecond)
			require.NoError(t, p.Close())
		})
	}
}

func TestMeasure(t *testing.T) {
	o := Options{Dir: t.TempDir(), Quick: true, Progress: t.Logf}
	c := baseline(eachTick)
	c.Dirty = 4
	c, err := o.measure(c)
	require.NoError(t, err)
	require.Positive(t, c.Commits)
	require.Positive(t, c.Idle)
	require.Positive(t, c.OwnSyncs)
	require.Greater(t, c.Syncs, c.OwnSyncs)
	require.Positive(t, c.Tick.Count)
	require.Positive(t, c.First)
	require.Positive(t, c.Close)
}

// countUndone reports undone acks with their age, and detects one outside the guaranteed window.
func TestCountUndone(t *testing.T) {
	r := Returned{Promised: 100}
	acks := map[messageID]int64{{0, 1}: 1000, {0, 2}: 1900, {1, 1}: 1950}
	r.countUndone(acks, 2000, map[messageID]bool{{0, 2}: true, {1, 1}: true, {1, 2}: true})
	require.Equal(t, 2, r.Back)
	require.Equal(t, 3, r.Acks)
	require.EqualValues(t, 100, r.Oldest)
	require.True(t, r.Kept())
	r.countUndone(acks, 2000, map[messageID]bool{{0, 1}: true})
	require.EqualValues(t, 1000, r.Oldest)
	require.False(t, r.Kept())
	require.Equal(t, 1.5, r.Mean)
	require.Equal(t, 2, r.Images)
}

// lyingFS ignores syncs of consumer state.
type lyingFS struct{ vfs.FS }

type lyingDir struct{ vfs.Dir }

type lyingFile struct{ vfs.File }

func (f lyingFS) OpenRoot(path string, create bool) (vfs.Dir, error) {
	d, err := f.FS.OpenRoot(path, create)
	return lyingDir{d}, err
}

func (d lyingDir) OpenDir(name string) (vfs.Dir, error) {
	sub, err := d.Dir.OpenDir(name)
	return lyingDir{sub}, err
}

func (d lyingDir) Open(name string) (vfs.File, error) {
	f, err := d.Dir.Open(name)
	if err == nil && isState(name) {
		f = lyingFile{f}
	}
	return f, err
}

func (d lyingDir) Create(name string) (vfs.File, error) {
	f, err := d.Dir.Create(name)
	if err == nil && isState(name) {
		f = lyingFile{f}
	}
	return f, err
}

func isState(name string) bool { return len(name) > 9 && name[len(name)-9:] == "mer.ahead" }

func (lyingFile) Sync() error { return nil }

// On a correct disk, a power loss undoes only acks within the guaranteed window. A disk that
// ignores syncs loses older ones, which the benchmark must detect.
func TestPowerCut(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	o := Options{Dir: t.TempDir(), Quick: true, Progress: t.Logf}
	r, err := o.powerCut(50 * time.Millisecond)
	require.NoError(t, err)
	require.Positive(t, r.Acks)
	require.True(t, r.Kept(), "%+v", r)
	require.Less(t, r.Back, r.Acks)
	o.injectFaults = func(below vfs.FS) vfs.FS { return lyingFS{below} }
	r, err = o.powerCut(50 * time.Millisecond)
	require.NoError(t, err)
	require.False(t, r.Kept(), "%+v", r)
}
