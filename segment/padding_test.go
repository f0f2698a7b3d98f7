package segment

import (
	"bytes"
	"fmt"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/env"
	"narad/internal/testutil/testsize"
	"narad/sim/disk"
)

func padded(o Options) Options {
	o.Pad = func(int64) bool { return true }
	return o
}

// paddedLog returns a log of three frames, the files that a crash leaves of it, and the position of
// its last frame.
func paddedLog(t *testing.T, last Record) (dir hooked, file []byte, at int) {
	dir, _ = realDir(t)
	l := open(t, dir, padded(Options{}))
	commit(t, l, 0, rec(0, 100))
	commit(t, l, 1, rec(1, 100))
	at = int(l.Extent().Bytes)
	commit(t, l, 2, last)
	file = fileBytes(t, dir, 0)
	require.Greater(t, int64(len(file)), l.Extent().Bytes)
	require.NoError(t, l.Close())
	return dir, file, at
}

// G13
func TestOnlyALogInUseIsPadded(t *testing.T) {
	dir, _ := realDir(t)
	var c clock
	l, err := Open(env.Simulated(&c, nil), dir, padded(Options{}))
	require.NoError(t, err)
	padding := func() (n int64) {
		for _, base := range logFiles(t, dir) {
			n += int64(len(fileBytes(t, dir, base)))
		}
		return n - l.Extent().Bytes
	}
	add := func() { commit(t, l, l.HighWatermark(), rec(0, 100)) }
	add()
	require.Zero(t, padding(), "a lone commit")
	add()
	size := len(fileBytes(t, dir, 0))
	for range padFrames {
		add()
		require.NoError(t, l.Trim())
		require.Len(t, fileBytes(t, dir, 0), size)
	}

	trimLater := func() error {
		c.now = c.now.Add(padFor)
		return l.Trim()
	}
	for _, end := range []func() error{trimLater, l.Seal, l.Close} {
		add()
		add()
		require.Positive(t, padding())
		require.NoError(t, end())
		require.Zero(t, padding())
	}
}

func TestCommitNeedsNoPadding(t *testing.T) {
	dir, h := realDir(t)
	l := open(t, dir, padded(Options{}))
	commit(t, l, 0, rec(0, 100))
	refused := false
	h.before = func(c call) error {
		if c.op == "write" && c.size > 1000 {
			refused = true
			return errDisk
		}
		return nil
	}
	commit(t, l, 1, rec(1, 100))
	require.True(t, refused)
	requireAll(t, reopen(t, l, dir, Options{}), recs(0, 2, 100))
}

// LOG-09, G13: padding hides neither a loss nor bit rot, and is no torn write.
func TestRecoveryWithPadding(t *testing.T) {
	// The last payload looks like a frame that continues the log.
	_, inner, at := paddedLog(t, rec(2, 20))
	last := Record{Payload: slices.Concat(bytes.TrimRight(inner[at:], "\x00"), rec(2, 2000).Payload)}
	for name, c := range map[string]struct {
		spoil  func(file []byte)
		bounds bool
		want   Recovered
		err    error
	}{
		"intact":          {spoil: func([]byte) {}, want: Recovered{Next: 3}},
		"never written":   {spoil: func(b []byte) { clear(b[at:]) }, want: Recovered{Next: 2}},
		"torn":            {spoil: func(b []byte) { clear(b[1024:]) }, want: Recovered{Next: 2, TailCut: int64(1024 - at)}},
		"rotten":          {spoil: func(b []byte) { b[1024] ^= 1 }, want: Recovered{Next: 3, Gap: 1}},
		"committed, lost": {spoil: func(b []byte) { clear(b[at:]) }, bounds: true, err: ErrEndMissing},
	} {
		dir, file, _ := paddedLog(t, last)
		c.spoil(file)
		writeFile(t, dir, fileName(0), file)
		if !c.bounds {
			require.NoError(t, dir.Remove(BoundsFile))
		}
		var seen events
		l, err := Open(env.OS(), dir, Options{Event: seen.add})
		require.ErrorIs(t, err, c.err, name)
		if err == nil {
			require.Equal(t, []Event{c.want}, seen.take(), name)
			require.False(t, bytes.HasSuffix(fileBytes(t, dir, 0), []byte{0}), name)
			require.NoError(t, l.Close())
		}
	}
}

// LOG-09, G13: TestEveryCrashImageRecovers, with frames of several sectors inside the padding.
func TestEveryPaddedCrashImageRecovers(t *testing.T) {
	for _, p := range []disk.Personality{disk.Adversarial, disk.Ordered} {
		for _, program := range [][]string{
			{"1", "1", "big", "1", "retain", "1"},
			{"1", "big", "reopen", "1", "1", "many", "1"},
		} {
			t.Run(fmt.Sprint(p, program), func(t *testing.T) {
				t.Parallel()
				c := newChecker(t, testsize.Pick(6, 40, 0))
				c.opt.SegmentBytes, c.unsynced = 2000, noneUnsynced
				s := c.driver(disk.New(p))
				s.keep = true
				s.program(program...)
				for _, st := range s.states {
					c.crash(st, testsize.Pick(0, 0, 1))
				}
			})
		}
	}
}
