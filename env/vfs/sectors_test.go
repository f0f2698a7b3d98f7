package vfs_test

import (
	"bytes"
	"errors"
	"io"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/env"
	"narad/env/vfs"
	"narad/sim"
	"narad/sim/disk"
)

const page = vfs.PageSize

// worn is a watched directory on a simulated disk. It has the file under test, and one other.
type worn struct {
	*testing.T
	env   *env.Env
	m     *sim.Machine
	watch *vfs.SectorWatch
	root  vfs.Dir
	file  vfs.File
	data  []byte
	lost  []vfs.LostRange
}

func onWornDisk(t *testing.T, size int, test func(*worn)) {
	world := sim.New(sim.Options{Seed: 1})
	w := &worn{T: t, m: world.Machine("m", sim.MachineConfig{}), data: bytes.Repeat([]byte("x"), size)}
	ended := false
	w.m.Boot(func(e *env.Env) {
		root, err := e.FS().OpenRoot("data", true)
		require.NoError(t, err)
		w.env = e
		w.watch = e.NewSectorWatch()
		w.watch.OnLost = func(r vfs.LostRange) { w.lost = append(w.lost, r) }
		w.root = w.watch.Wrap(root)
		require.NoError(t, vfs.ReplaceFile(w.root, "other", []byte("other")))
		require.NoError(t, vfs.ReplaceFile(w.root, "file", w.data))
		w.file, err = w.root.Open("file")
		require.NoError(t, err)
		test(w)
		ended = true
	})
	require.NoError(t, world.Run(time.Hour))
	require.True(t, ended)
}

func (w *worn) ino() disk.Ino { return disk.Ino(w.file.ID().Inode) }

func (w *worn) spoil(at int64) { require.True(w, w.m.Spoil("file", w.ino(), at)) }

func (w *worn) read() ([]byte, error) { return vfs.ReadFile(w.root, "file", 1<<30) }

// failsFor retries a read and checks once a second, and requires that the read keeps failing.
func (w *worn) failsFor(seconds int) {
	for range seconds {
		_, err := w.read()
		require.ErrorIs(w, err, syscall.EIO)
		w.pass(1)
	}
}

func (w *worn) pass(seconds int) {
	for range seconds {
		w.watch.Check()
		w.env.Sleep(time.Second)
	}
}

func TestLastingErrorCostsOnlyItsPage(t *testing.T) {
	onWornDisk(t, 3*page+100, func(w *worn) {
		w.spoil(page + 7)
		w.failsFor(20)
		got, err := w.read()
		require.NoError(t, err)
		require.Equal(t, w.data[:page], got[:page])
		require.Equal(t, w.data[2*page:], got[2*page:])
		require.True(t, vfs.HasFiller(got[page+9:page+41], page+9))
		require.False(t, vfs.HasFiller(got[page:2*page], 0), "filler elsewhere is only a payload")

		w.pass(60)
		require.Len(t, w.lost, 1)
		require.Equal(t, vfs.LostRange{Path: "file", From: page, To: 2 * page, Err: w.lost[0].Err}, w.lost[0])
		require.Equal(t, []string{"file"}, w.watch.Failing())

		require.NoError(t, w.root.Remove("file"))
		w.pass(11)
		require.Empty(t, w.watch.Failing())
	})
}

func TestLostPageStaysOnTheDisk(t *testing.T) {
	onWornDisk(t, 2*page, func(w *worn) {
		w.spoil(0)
		w.failsFor(20)
		require.Len(t, w.lost, 1)
		w.m.Disk().Mend(w.ino())
		w.pass(11)
		got, err := w.read()
		require.NoError(t, err)
		require.Equal(t, w.data, got)
		require.Empty(t, w.watch.Failing())
	})
}

func TestPassingErrorsDoNotAddUp(t *testing.T) {
	onWornDisk(t, 2*page, func(w *worn) {
		for range 3 {
			w.spoil(0)
			w.failsFor(19)
			require.NotEmpty(t, w.watch.Failing())
			w.m.Disk().Mend(w.ino())
			w.pass(1)
			require.Empty(t, w.watch.Failing())
		}
		require.Empty(t, w.lost)
	})
}

// Checking the file for bad sectors at each retry would flood the disk with direct reads.
func TestRetriesOfAFailingWriteShareTheirChecks(t *testing.T) {
	onWornDisk(t, page, func(w *worn) {
		callsOnOther := 0
		w.m.SetFaults(sim.FaultPlan{WriteEIO: 1e6, Only: func(path string) bool {
			if path == "data/other" {
				callsOnOther++
			}
			return true
		}})
		var afterFirst int
		for attempt := range 20 {
			_, err := w.file.WriteAt(w.data, 0)
			require.ErrorIs(t, err, syscall.EIO)
			w.watch.Check()
			if attempt == 0 {
				afterFirst = callsOnOther
			}
		}
		require.Positive(t, afterFirst)
		require.Equal(t, afterFirst, callsOnOther)

		w.pass(3)
		_, again := w.watch.Check()
		require.False(t, again)
	})
}

func TestFailingDiskLosesNoPage(t *testing.T) {
	isFile := func(path string) bool { return path == "data/file" }
	plans := map[string]sim.FaultPlan{
		"all reads fail":           {ReadEIO: 1e6},
		"all calls fail":           {ReadEIO: 1e6, OpenEIO: 1e6},
		"the other file is cached": {ReadEIO: 1e6, Only: isFile},
	}
	for name, plan := range plans {
		t.Run(name, func(t *testing.T) {
			onWornDisk(t, page, func(w *worn) {
				w.m.SetFaults(plan)
				for range 100 {
					_, err := w.file.ReadAt(make([]byte, 1), 0)
					require.ErrorIs(t, err, syscall.EIO)
					w.pass(1)
				}
				require.Empty(t, w.lost)
				require.Equal(t, []string{"file"}, w.watch.Failing())
			})
		})
	}
}

// A check reads the other file, the page, and the other file again. An outage that covers the page
// and only one of the other two reads must not count, however often that happens.
func TestOutageThatBeginsOrEndsWithinACheck(t *testing.T) {
	for _, failing := range [][2]int{{1, 2}, {2, 3}} {
		onWornDisk(t, page, func(w *worn) {
			reads := 0
			w.m.OnCall = func(op sim.Op, _ string) {
				if op == sim.OpRead {
					reads++
					if reads >= failing[0] && reads <= failing[1] {
						w.m.ArmFault(sim.FailEIO, sim.OpRead, "", 1)
					}
				}
			}
			for range 50 {
				reads = failing[0] - 1
				_, err := w.read()
				require.ErrorIs(t, err, syscall.EIO)
				reads = 0
				w.pass(1)
				require.GreaterOrEqual(t, reads, 2)
			}
			require.Empty(t, w.lost)
		})
	}
}

func TestLargeUnreadableAreaIsNotWear(t *testing.T) {
	for _, c := range []struct{ pages, bad int64 }{{17, 17}, {300, 257}} {
		onWornDisk(t, int(c.pages*page), func(w *worn) {
			for i := range c.bad {
				w.spoil(i * page)
			}
			w.failsFor(30)
			require.Empty(t, w.lost)
			require.NotEmpty(t, w.watch.Failing())
		})
	}
}

func TestWriteReplacesALostPage(t *testing.T) {
	onWornDisk(t, 100, func(w *worn) {
		w.spoil(0)
		_, err := w.file.WriteAt([]byte("new"), 0)
		require.ErrorIs(t, err, syscall.EIO)
		w.pass(20)
		_, err = w.file.WriteAt([]byte("new"), 0)
		require.NoError(t, err)

		w.pass(11)
		require.Empty(t, w.watch.Failing())
		got, err := w.read()
		require.NoError(t, err)
		require.Len(t, got, 100)
		require.Equal(t, "new", string(got[:3]))
		require.True(t, vfs.HasFiller(got, 0))
	})
}

func TestAwaitWaitsOnlyForABadPage(t *testing.T) {
	onWornDisk(t, page, func(w *worn) {
		defer w.watch.Await()()
		w.m.SetFaults(sim.FaultPlan{ReadEIO: 1e6})
		_, err := w.read()
		require.ErrorIs(t, err, syscall.EIO)

		w.m.ClearFaults()
		w.spoil(0)
		got, err := w.read()
		require.NoError(t, err)
		require.True(t, vfs.HasFiller(got, 0))
	})
}

func TestReadDirect(t *testing.T) {
	root, err := vfs.OS{}.OpenRoot(t.TempDir(), false)
	require.NoError(t, err)
	defer root.Close()
	f, err := root.Create("file")
	require.NoError(t, err)
	defer f.Close()
	data := bytes.Repeat([]byte("0123456"), 200_000)
	_, err = f.WriteAt(data, 0)
	require.NoError(t, err)

	got := make([]byte, len(data))
	n, err := vfs.ReadDirect(f, got, 5)
	if errors.Is(err, errors.ErrUnsupported) {
		t.Skip("this file system cannot bypass its cache")
	}
	require.Equal(t, io.EOF, err)
	require.Equal(t, data[5:], got[:n])
	n, err = vfs.ReadDirect(f, got[:10], page-3)
	require.NoError(t, err)
	require.Equal(t, data[page-3:page+7], got[:n])
}

// A reader stops at the first bad page, and must not then wait for a verdict on each further one.
func TestBadPagesOfAFileAreJudgedTogether(t *testing.T) {
	onWornDisk(t, 7<<20, func(w *worn) {
		for _, at := range []int64{0, 3 << 20, 6 << 20} {
			w.spoil(at)
		}
		_, err := w.file.ReadAt(make([]byte, 1), 0)
		require.ErrorIs(t, err, syscall.EIO)
		w.pass(22)
		require.Len(t, w.lost, 3)
	})
}
