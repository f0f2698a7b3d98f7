package inspect

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/env"
	"narad/internal/record"
	"narad/segment"
)

// LOG-09, RET-04: when the server rejects a log because of its bounds, the report shows damage and
// names the file to remove. Unusable bounds only produce a note.
func TestBounds(t *testing.T) {
	log := func(base int) string { return fmt.Sprintf("%020d.log", base) }
	for _, c := range []struct {
		code   string
		damage func(dir string)
	}{
		{"", func(string) {}},
		{"bounds-ignored", func(dir string) {
			b, err := os.ReadFile(filepath.Join(dir, segment.BoundsFile))
			require.NoError(t, err)
			b[20] ^= 1
			require.NoError(t, os.WriteFile(filepath.Join(dir, segment.BoundsFile), b, 0o600))
		}},
		{"log-end-missing", func(dir string) {
			b, err := os.ReadFile(filepath.Join(dir, log(6)))
			require.NoError(t, err)
			h, err := record.ParseFrameHeader(b)
			require.NoError(t, err)
			require.NoError(t, os.Truncate(filepath.Join(dir, log(6)), h.Size()))
		}},
		{"log-oldest-missing", func(dir string) { require.NoError(t, os.Remove(filepath.Join(dir, log(0)))) }},
		{"log-other-frame", func(dir string) {
			var w record.FrameWriter
			w.Reset(nil, 6, record.CodecNone)
			w.AddRecord(nil, 1, []byte("x"))
			w.AddRecord(nil, 1, []byte("y"))
			b, err := w.Finish()
			require.NoError(t, err)
			require.NoError(t, os.WriteFile(filepath.Join(dir, log(6)), b, 0o600))
		}},
	} {
		t.Run(c.code, func(t *testing.T) {
			path := filepath.Join(t.TempDir(), "p00000")
			require.NoError(t, os.Mkdir(path, 0o700))
			l, err := segment.Open(env.OS(), openDir(t, path), segment.Options{SegmentBytes: 300, Identity: 5})
			require.NoError(t, err)
			for range 8 {
				_, err := l.Commit([]segment.Record{{Payload: make([]byte, 70)}})
				require.NoError(t, err)
			}
			require.NoError(t, l.Close())
			require.FileExists(t, filepath.Join(path, log(6)))
			c.damage(path)
			r, err := Run(env.OS(), path, Options{Verify: true})
			require.NoError(t, err)
			codes := map[string]Finding{}
			for _, f := range r.Findings {
				codes[f.Code] = f
			}
			if c.code == "" {
				require.Equal(t, Clean, r.Outcome, "%+v", r.Findings)
				require.Empty(t, codes)
				return
			}
			require.Contains(t, codes, c.code)
			require.Equal(t, c.code != "bounds-ignored", r.Outcome == Damaged)
			_, err = segment.Open(env.OS(), openDir(t, path), segment.Options{Identity: 5})
			require.Equal(t, c.code != "bounds-ignored", err != nil)
			if err != nil {
				require.Contains(t, codes[c.code].Advice, "narad repair")
			}
		})
	}
}

// LOG-12: the server keeps a rotten frame and truncates a torn write after it. Both are reported.
func TestTornWriteAfterARottenFrame(t *testing.T) {
	path := filepath.Join(t.TempDir(), "p00000")
	require.NoError(t, os.Mkdir(path, 0o700))
	l, err := segment.Open(env.OS(), openDir(t, path), segment.Options{})
	require.NoError(t, err)
	_, err = l.Commit([]segment.Record{{Payload: []byte("a message")}})
	require.NoError(t, err)
	require.NoError(t, l.Close())

	name := filepath.Join(path, fmt.Sprintf("%020d.log", 0))
	b, err := os.ReadFile(name)
	require.NoError(t, err)
	b[len(b)-1] ^= 1
	require.NoError(t, os.WriteFile(name, append(b, record.FrameMagic[:]...), 0o600))

	r, err := Run(env.OS(), path, Options{Verify: true})
	require.NoError(t, err)
	require.ElementsMatch(t, []string{"log-frame", "log-torn-tail"}, codes(r))

	l, err = segment.Open(env.OS(), openDir(t, path), segment.Options{})
	require.NoError(t, err)
	require.EqualValues(t, 1, l.HighWatermark())
	require.NoError(t, l.Close())
}

// LOG-11: a sealed segment that does not match its index is damage, as it is to the server.
func TestSwappedSegment(t *testing.T) {
	path := filepath.Join(t.TempDir(), "p00000")
	require.NoError(t, os.Mkdir(path, 0o700))
	o := segment.Options{SegmentBytes: 300, Identity: 5}
	l, err := segment.Open(env.OS(), openDir(t, path), o)
	require.NoError(t, err)
	for range 8 {
		_, err := l.Commit([]segment.Record{{Payload: make([]byte, 70)}})
		require.NoError(t, err)
	}
	require.NoError(t, l.Close())
	var b []byte
	for base := range int64(3) {
		var w record.FrameWriter
		w.Reset(b, base, record.CodecNone)
		w.AddRecord(nil, 1, make([]byte, 70))
		b, err = w.Finish()
		require.NoError(t, err)
	}
	require.NoError(t, os.WriteFile(filepath.Join(path, fmt.Sprintf("%020d.log", 0)), b, 0o600))
	r, err := Run(env.OS(), path, Options{Verify: true})
	require.NoError(t, err)
	require.Equal(t, Damaged, r.Outcome)
	codes := map[string]Finding{}
	for _, f := range r.Findings {
		codes[f.Code] = f
	}
	require.Contains(t, codes, "log-other-segment")
	require.Contains(t, codes["log-other-segment"].What, fmt.Sprintf("%020d.idx", 0))
	l, err = segment.Open(env.OS(), openDir(t, path), o)
	require.NoError(t, err)
	_, err = l.Read(0)
	require.ErrorIs(t, err, segment.ErrOtherSegment)
	_, err = l.Read(3)
	require.NoError(t, err)
	require.NoError(t, l.Close())
}

// RCL-06: a compacted segment is no damage, even with the index that a crash has left.
func TestCompactedSegment(t *testing.T) {
	path := filepath.Join(t.TempDir(), "p00000")
	require.NoError(t, os.Mkdir(path, 0o700))
	l, err := segment.Open(env.OS(), openDir(t, path), segment.Options{})
	require.NoError(t, err)
	_, err = l.Commit([]segment.Record{{Payload: make([]byte, 700)}, {Payload: []byte("open")}})
	require.NoError(t, err)
	require.NoError(t, l.Seal())
	indexPath := filepath.Join(path, "00000000000000000000.idx")
	index, err := os.ReadFile(indexPath)
	require.NoError(t, err)
	_, err = l.Compact(0, segment.Compaction{Needed: func(offset int64) bool { return offset == 1 }})
	require.NoError(t, err)
	require.NoError(t, l.Close())
	require.NoError(t, os.WriteFile(indexPath, index, 0o600))

	for verify, want := range map[bool]string{false: "compacted", true: "compacted, 1 tombstone"} {
		r, err := Run(env.OS(), path, Options{Verify: verify})
		require.NoError(t, err)
		require.Empty(t, r.Findings)
		var text strings.Builder
		require.NoError(t, r.WriteText(&text))
		require.Contains(t, text.String(), want)
	}
}
