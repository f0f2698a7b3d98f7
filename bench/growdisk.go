package bench

import (
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"
	"time"

	"narad/bench/load"
	"narad/bench/report"
	"narad/engine"
	"narad/env"
	"narad/env/vfs"
	"narad/internal/openfiles"
)

// Titles of the sections on many active partitions. Each section's data is a list of [Point].
const (
	DiskTitle = "Partitions used in turn, on the real disk"
	HTTPTitle = "Partitions used in turn, over HTTP"
)

// Series names in the DiskTitle section.
const (
	DiskWhole = "produce, consume and ack"
	DiskCalls = "cost at ten plus the required write and sync"
)

// stateSlot is the size in bytes of each of a consumer state file's two slots (COM-12).
const stateSlot = 4096

// room returns how many active partitions this process, or a server that it starts, can keep open.
// Each needs one file descriptor.
func room() int {
	limit := (vfs.OS{}).OpenFileLimit()
	if limit == 0 {
		return math.MaxInt
	}
	b := openfiles.Divide(limit)
	return limit - b.Consumers - b.Bounds - b.Dirs - filesOfProcess
}

// filesOfProcess is the number of descriptors reserved for everything else.
const filesOfProcess = 200

// usedOnDisk returns the sizes that fit within the open file limit.
func (o Options) usedOnDisk() []int {
	return slices.DeleteFunc(o.usedSizes(), func(n int) bool { return n+flat > room() })
}

// growHTTP measures a server with N active partitions, using one sequential client.
func (o Options) growHTTP() (report.Section, error) {
	g := newGrowth(HTTPTitle, "partitions", "ten")
	if o.Server == nil {
		return g.section("Not measured because there is no server to start."), nil
	}
	err := o.grow(g, o.steady(), o.usedOnDisk(), series{"produce, consume and ack", o.onServer})
	return g.section("Messages of 1 KiB, one after the other, to a server with its data on the real " +
		"disk. The client runs on the same machine. The CPU time is the server's. Each size is " +
		"measured " +
		"in turns with ten. The range in brackets is the middle half of the rounds."), err
}

// onServer returns a server subject whose n partitions are used round-robin.
func (o Options) onServer(n int) (*subject, error) {
	dir, err := os.MkdirTemp(o.Dir, "server-")
	if err != nil {
		return nil, err
	}
	server, err := o.Server(dir)
	if err != nil {
		return nil, errors.Join(err, os.RemoveAll(dir))
	}
	end := func() error { return errors.Join(server.Stop(), os.RemoveAll(dir)) }
	client, err := server.Dial()
	if err != nil {
		return nil, errors.Join(err, end())
	}
	use := func(i int) error { return client.Through(topicOf(i), i%perTopic, o.size()) }
	for i := range n {
		if i%perTopic == 0 {
			err = server.CreateTopic(topicOf(i), perTopic)
		}
		if err == nil {
			err = use(i) // the first message opens the partition
		}
		if err != nil {
			return nil, errors.Join(err, client.Close(), end())
		}
	}
	return &subject{
		each:  func(i int) error { return use(i % n) },
		cpu:   func() time.Duration { spent, _ := server.CPU(); return spent },
		close: func() error { return errors.Join(client.Close(), end()) },
	}, nil
}

func (o Options) size() int { return pick(o, load.MinSize, 1024) }

// growDisk measures an engine with N active partitions on the real disk.
//
// Some growth follows from the specification: the committer must write and sync one file per
// partition with new acks (COM-03, COM-05), sequentially (COM-09). Once partitions outnumber the
// messages in an interval, every message costs a write and a sync. For comparison, growDisk also
// measures those calls in isolation.
func (o Options) growDisk() (report.Section, error) {
	g := newGrowth(DiskTitle, "partitions", "ten")
	sizes := o.usedOnDisk()
	if len(sizes) == 0 {
		return g.section("Not measured because the process may not open enough files."), nil
	}
	if err := o.grow(g, o.steady(), sizes, series{DiskWhole, o.onDisk}); err != nil {
		return g.section(), err
	}
	most := min(pick(o, 40, 10_000), room())
	o.Progress("growth: writes and syncs of %d files with consumer state", most)
	c, err := o.demanded(most)
	if err != nil {
		return g.section(), err
	}
	ten := g.first[DiskWhole]
	g.put(DiskCalls, most, cost{ten + c.cpu, c.wall}, report.Ratio(1+c.cpu/ten))
	return g.section(
		"Messages to an embedded engine, one after the other. The time of a message includes the syncs "+
			"of the ingress WAL and of the partition. Each size is measured alternately with ten. "+
			"The range "+
			"in brackets is the middle half of the rounds.",
		fmt.Sprintf("The last row is an estimate: the cost at ten plus a write of consumer "+
			"state and a sync "+
			"of its file, which take %.1f µs of CPU time and %.1f µs of real time with %d "+
			"files. A partition "+
			"with one message a second needs both for this message. Ten partitions share them among all "+
			"messages of a second.", c.cpu, c.wall, most)), nil
}

// onDisk returns a subject whose n partitions are on the real disk and used round-robin.
func (o Options) onDisk(n int) (*subject, error) {
	dir, err := os.MkdirTemp(o.Dir, "partitions-")
	if err != nil {
		return nil, err
	}
	s, err := usedInTurn(n, n, func() (*engine.Engine, error) {
		return engine.Open(filepath.Join(dir, "data"), engine.Options{WALPreallocate: true})
	})
	if err != nil {
		return nil, errors.Join(err, os.RemoveAll(dir))
	}
	end := s.close
	s.close = func() error { return errors.Join(end(), os.RemoveAll(dir)) }
	return s, nil
}

// demanded returns the cost of one consumer state write and sync, spread over n files.
func (o Options) demanded(n int) (c cost, err error) {
	path, err := os.MkdirTemp(o.Dir, "files-")
	if err != nil {
		return c, err
	}
	defer os.RemoveAll(path)
	dir, err := env.OS().FS().OpenRoot(path, false)
	if err != nil {
		return c, err
	}
	defer dir.Close()
	files := make([]vfs.File, n)
	for i := range files {
		if files[i], err = dir.Create(fmt.Sprintf("%06d", i)); err != nil {
			return c, err
		}
		defer files[i].Close()
		if _, err = files[i].WriteAt(make([]byte, 2*stateSlot), 0); err == nil && i%100 == 99 {
			err = files[i].Sync()
		}
		if err != nil {
			return c, err
		}
	}
	var begin time.Time
	var cpu time.Duration
	// Only the second round counts, because the first also flushes the new files.
	for round := range 2 {
		begin, cpu = time.Now(), load.OwnCPU()
		for tick := range slices.Chunk(files, filesOfTick) {
			if err = writeAndSync(tick, int64(round*stateSlot)); err != nil {
				return c, err
			}
		}
	}
	micro := float64(time.Microsecond) * float64(n)
	return cost{float64(load.OwnCPU()-cpu) / micro, float64(time.Since(begin)) / micro}, nil
}

// filesOfTick approximates how many partitions receive a message in 100 ms.
const filesOfTick = 500

// writeAndSync writes a state record to every file, then syncs them all.
func writeAndSync(files []vfs.File, at int64) error {
	record := make([]byte, vfs.SectorSize)
	for _, f := range files {
		if _, err := f.WriteAt(record, at); err != nil {
			return err
		}
	}
	for _, f := range files {
		if err := f.Sync(); err != nil {
			return err
		}
	}
	return nil
}
