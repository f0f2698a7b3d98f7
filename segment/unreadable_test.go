package segment

import (
	"bytes"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/env"
	"narad/env/vfs"
	"narad/sim"
	"narad/sim/disk"
)

// withBadPage writes 40 frames of about 1 KiB into two segments, and makes one page of a file
// unreadable. It calls test with the offsets of the frames that overlap the page.
func withBadPage(t *testing.T, name string, page int64, test func(*env.Env, vfs.Dir, []int64)) {
	world := sim.New(sim.Options{Seed: 1})
	m := world.Machine("m", sim.MachineConfig{})
	ended := false
	m.Boot(func(e *env.Env) {
		dir, err := e.FS().OpenRoot("log", true)
		require.NoError(t, err)
		l, err := Open(e, dir, Options{})
		require.NoError(t, err)
		var hit []int64
		for offset := range int64(40) {
			if offset == 20 {
				require.NoError(t, l.Seal())
			}
			payload := make([]byte, 0, 1024)
			for len(payload) < cap(payload) { // so that it does not compress
				seed := e.Seed("payload")
				payload = append(payload, seed[:]...)
			}
			_, err := l.Commit([]Record{{Payload: payload}})
			require.NoError(t, err)
		}
		require.NoError(t, l.Close())

		b, err := vfs.ReadFile(dir, name, 1<<20)
		require.NoError(t, err)
		base, _ := parseName(name, fileSuffix)
		s := scanner{file: bytes.NewReader(b), size: int64(len(b)), limit: noLimit}
		_, err = s.scan(base, func(f scanned) {
			if f.at < (page+1)*vfs.PageSize && f.endAt() > page*vfs.PageSize {
				hit = append(hit, f.Base)
			}
		})
		require.NoError(t, err)
		require.NotEmpty(t, hit)
		info, err := dir.Stat(name)
		require.NoError(t, err)
		require.True(t, m.Spoil(name, disk.Ino(info.ID.Inode), page*vfs.PageSize))
		test(e, dir, hit)
		ended = true
	})
	require.NoError(t, world.Run(time.Hour))
	require.True(t, ended)
}

func eachBadPage(t *testing.T, test func(*env.Env, vfs.Dir, []int64)) {
	for _, name := range []string{fileName(0), fileName(20)} {
		for page := range int64(6) {
			withBadPage(t, name, page, test)
		}
	}
}

func TestScanReportsAnUnreadablePageAsLost(t *testing.T) {
	eachBadPage(t, func(_ *env.Env, dir vfs.Dir, hit []int64) {
		var read, lost []int64
		var errs []error
		require.NoError(t, Scan(dir, ReadBounds(dir), Visitor{
			Record: func(offset int64, _ Record) error {
				read = append(read, offset)
				return nil
			},
			Lost: func(from, to int64) {
				for ; from < to; from++ {
					lost = append(lost, from)
				}
			},
			Segment: func(_ int64, err error) {
				if err != nil {
					errs = append(errs, err)
				}
			},
		}))
		require.Equal(t, hit, lost)
		require.Len(t, read, 40-len(hit))
		require.Len(t, errs, 1)
		require.True(t, vfs.IsIOError(errs[0]), errs[0])
	})
}

// The log goes on by itself wherever the page is, keeps its offsets, and cuts nothing off.
func TestUnreadablePageCostsOnlyItsFrames(t *testing.T) { // LOG-12
	eachBadPage(t, func(e *env.Env, dir vfs.Dir, hit []int64) {
		require.NoError(t, vfs.ReplaceFile(dir, "witness", bytes.Repeat([]byte("x"), vfs.PageSize)))
		watch := e.NewSectorWatch()
		watch.Await()
		dir = watch.Wrap(dir)
		for next := int64(40); next < 43; next++ {
			var ev events
			l, err := Open(e, dir, Options{Event: ev.add})
			require.NoError(t, err)
			require.Zero(t, ev.take()[0].(Recovered).TailCut)
			offset, err := l.Commit([]Record{{Payload: []byte("new")}})
			require.NoError(t, err)
			require.Equal(t, next, offset)

			var lost []int64
			for offset := range next + 1 {
				if _, err := l.Read(offset); err != nil {
					require.True(t, isCorrupt(err), err)
					lost = append(lost, offset)
				}
			}
			require.Equal(t, hit, lost)
			require.NoError(t, l.Close())
		}
	})
}
