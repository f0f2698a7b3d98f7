package segment

import (
	"fmt"
	"math"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/internal/testutil/testsize"
	"narad/sim/disk"
)

// operations are the steps of a program: everything that can happen to a log's files. An append and
// its sync are one operation because they are one call, though a power loss can fall between them.
// Each operation updates the bounds.
var operations = []string{
	// append and sync: part of a sector, more than a segment, several frames
	"1", "big", "many",
	"roll",
	"compact", "retain", // remove all sealed segments, and all segments
	// a commit fails and is truncated: no space for its third frame, or a failed read-back
	"full", "unread",
	// a sync fails and loses its pages, which may stay readable until evicted; then reopen
	"shown", "hidden",
	"reopen",
}

// nameUnsynced fails the directory sync for a new segment, and then reopens the log. It multiplies
// the state space, so only short programs use it.
const nameUnsynced = "name unsynced"

// later advances the clock so that a log without a FileShare slot writes its bounds on the next
// commit.
const later = "later"

// operation performs op. Records differ only by offset and by whether their commit was meant to
// succeed, so programs that reach the same log also reach the same files.
func (s *driver) operation(op string) {
	next := len(s.state.confirmed)
	s.next = next
	switch op {
	case "roll":
		if s.segments() > 0 {
			require.NoError(s.t, s.log.roll(math.MaxInt64))
		}
	case "compact":
		if n := s.segments(); n > 0 {
			require.NoError(s.t, s.retain(int(s.log.segs[n-1].base)))
		}
	case "full":
		s.failing(3, 600, third(disk.OpWrite), func(op disk.Op) error { return &disk.Short{N: int(op.Len) / 2, Err: syscall.ENOSPC} })
	case "unread":
		synced := false
		s.failing(1, 30, func(kind disk.OpKind) bool {
			synced = synced || kind == disk.OpSync
			return synced && kind == disk.OpRead
		}, func(disk.Op) error { return errDisk })
	case "shown", "hidden":
		s.failing(1, 600, func(kind disk.OpKind) bool { return kind == disk.OpSync }, func(o disk.Op) error {
			s.disk.SyncFails(o.Ino, op == "shown")
			return errDisk
		})
		require.Error(s.t, s.log.Err())
		require.NoError(s.t, s.reopen())
	case nameUnsynced:
		s.failNameSync()
	case later:
		s.clock.now = s.clock.now.Add(storeEvery)
	default:
		require.NoError(s.t, s.step(op), op)
	}
}

func (s *driver) segments() int { return len(s.log.segs) }

// failing commits n records, and fails the first segment call for which one returns true.
func (s *driver) failing(n, size int, one func(disk.OpKind) bool, with func(disk.Op) error) {
	s.next += 500
	failed := false
	s.fault = func(op disk.Op) error {
		if failed || !strings.Contains(op.Path, fileSuffix) || !one(op.Kind) {
			return nil
		}
		failed = true
		return with(op)
	}
	err := s.commit(n, size)
	s.fault = nil
	require.True(s.t, failed)
	require.Error(s.t, err)
}

// failNameSync starts a segment whose directory entry is not durable, unless the newest one is empty.
func (s *driver) failNameSync() {
	n := s.segments()
	if n > 0 && s.log.segs[n-1].size == 0 {
		return
	}
	s.fault = func(op disk.Op) error {
		if op.Kind != disk.OpSyncDir {
			return nil
		}
		return errDisk
	}
	if n == 0 {
		s.next += 500
		require.Error(s.t, s.commit(1, 20))
	} else {
		require.Error(s.t, s.log.roll(math.MaxInt64))
	}
	s.fault = nil
	require.NoError(s.t, s.log.Err(), "reads go on")
	require.NoError(s.t, s.reopen())
}

// third returns a predicate that matches the third call of the given kind.
func third(kind disk.OpKind) func(disk.OpKind) bool {
	n := 0
	return func(k disk.OpKind) bool {
		if k == kind {
			n++
		}
		return k == kind && n == 3
	}
}

// memory hashes the in-memory state of an idle log. It omits the block cache, because programs read
// only when they open the log, and then read everything.
func (l *Log) memory() uint64 {
	var h sum
	k := &l.bounds
	h.add(int(l.hw.Load()), int(l.oldest.Load()), int(l.floor), len(l.obsolete), int(l.padded))
	h.bools(l.isInUse(), l.poison != nil, k.exists, k.named, k.blank, k.dirty, k.now.HasCRC)
	if k.share != nil {
		h.bools(k.file != nil, k.env.Now().Sub(k.stored) >= storeEvery)
	}
	h.add(k.next, int(k.kept), int(k.now.Oldest), int(k.now.End), int(k.now.CRC))
	for _, s := range l.segs {
		h.add(int(s.base), int(s.end), int(s.size))
		if h.bools(s.warmState != nil); s.warmState != nil {
			s.warmState.addTo(&h)
		}
	}
	for _, s := range l.hot {
		h.add(int(s.base))
	}
	return h.hash()
}

func (u *warmState) addTo(h *sum) {
	h.bools(u.file != nil, u.indexed, u.hinted, u.scanOnly, u.refused != nil)
	h.add(int(u.first), int(u.last), u.users, int(u.lastAt), len(u.index), len(u.lost))
	for _, e := range u.index {
		h.add(int(e.Offset), int(e.At))
	}
	for _, d := range u.lost {
		h.add(int(d.At), int(d.From), int(d.To))
	}
}

// reached is a state, and one program that leads to it.
type reached struct {
	place
	program []string
}

// explorer enumerates all programs up to a given length. It examines crashes only in each program's
// last operation, since the prefix is another program. Of the programs that reach the same state,
// only one is extended.
//
// This is sound because a log is a deterministic function of its disk and memory, and the state
// includes its obligations too: from a given state, an operation makes the same calls and reaches
// the same state regardless of history. The search is breadth first, so each state is extended from
// its shortest program. TestReductionsLoseNothing checks the reduction.
type explorer struct {
	p disk.Personality
	unsynced
	files      *FileShare
	operations []string
	// every is called for each disk state that a program's last operation passes through.
	every func(t *testing.T, worker int, s state)
	all   bool // extend every program, without merging states

	known            map[place]bool // places already reached
	examined, passed atomic.Int64   // operations examined, and states passed through
}

func (x *explorer) script(t testing.TB) *driver {
	o := crashOptions
	o.Files = x.files
	s := newDriver(t, disk.New(x.p), o)
	s.dir = settled{s.dir, x.unsynced}
	require.NoError(t, s.open())
	return s
}

func (s *driver) place() place {
	return place{s.disk.StateHash(), s.log.memory(), s.state.obligation()}
}

// start returns the state reached by the empty program.
func (x *explorer) start(t testing.TB) []reached {
	s := x.script(t)
	defer s.log.Close()
	at := reached{place: s.place()}
	x.known = map[place]bool{at.place: true}
	return []reached{at}
}

// longer extends each program by each operation, and returns the new states.
func (x *explorer) longer(t *testing.T, from []reached, workers int) (to []reached) {
	// Indexed, so that the order does not depend on scheduling.
	ends := make([]reached, len(from)*len(x.operations))
	var next atomic.Int64
	t.Run(fmt.Sprint("length ", len(from[0].program)+1), func(t *testing.T) {
		for worker := range workers {
			t.Run("", func(t *testing.T) {
				t.Parallel()
				for {
					i := int(next.Add(1)) - 1
					if i >= len(ends) {
						return
					}
					ends[i] = x.operation(t, worker, from[i/len(x.operations)], x.operations[i%len(x.operations)])
				}
			})
		}
	})
	for _, at := range ends {
		if x.all || !x.known[at.place] {
			x.known[at.place] = true
			to = append(to, at)
		}
	}
	return to
}

// operation runs one more operation after a program, checks the states it passes through, and
// returns the state it reaches.
func (x *explorer) operation(t *testing.T, worker int, from reached, op string) reached {
	s := x.script(t)
	for _, earlier := range from.program {
		s.operation(earlier)
	}
	require.Equal(t, from.place, s.place(), "%v led to another place before", from.program)
	to := reached{program: append(slices.Clone(from.program), op)}
	s.keep = true
	s.mark("before " + op)
	s.operation(op)
	s.mark("the end")
	s.keep = false
	to.place = s.place()
	x.examined.Add(1)
	x.passed.Add(int64(len(s.states)))
	for _, st := range s.states {
		st.at += fmt.Sprint(" of ", to.program)
		x.every(t, worker, st)
	}
	got, err := contents(s.log) // last, because it changes the log's in-memory state
	require.NoError(t, err, "%v", to.program)
	s.state.admit(t, int(s.log.Oldest()), got)
	require.NoError(t, s.log.Close())
	return to
}

// LOG-02, LOG-06, LOG-07, LOG-08, LOG-09, LOG-24, LOG-25, RET-04, INV-04: after every disk call of
// every short program, each possible power-loss image recovers to a log that meets its obligations,
// recovers identically a second time, and accepts commits. The same holds for nested power losses
// during recovery.
func TestCrashInEveryProgram(t *testing.T) {
	withName := append([]string{nameUnsynced}, operations...)
	withLater := append([]string{later}, withName...)
	notHeld := NewFileShare(0)
	plans := []struct {
		unsynced
		files      *FileShare
		operations []string
		nested     []int // depth of nested crashes, by program length
	}{
		{noneUnsynced, nil, operations, []int{2, 2, 0}},
		{indexUnsynced, nil, withName, []int{1, 1, 0}},
		{hintsUnsynced, nil, withName, []int{1, 0}},
		{indexUnsynced, notHeld, withLater, []int{1, 0, 0}},
		{hintsUnsynced, notHeld, withLater, []int{1, 0}},
	}
	if testsize.AtLeast(testsize.Soak) {
		plans[0].nested = []int{2, 2, 2, 1, 0, 0}
		plans[1].nested = []int{2, 2, 1, 0, 0}
		plans[2].nested = []int{2, 1, 0, 0}
	}
	for _, plan := range plans {
		for _, p := range []disk.Personality{disk.Adversarial, disk.Ordered} {
			t.Run(fmt.Sprint(plan.unsynced, " ", p, " ", shareName(plan.files)), func(t *testing.T) {
				workers := runtime.GOMAXPROCS(0)
				checkers := make([]*checker, workers)
				for i := range checkers {
					checkers[i] = newChecker(t, testsize.Pick(6, 12, 40))
					checkers[i].unsynced, checkers[i].opt.Files = plan.unsynced, plan.files
					checkers[i].checked = checkers[0].checked
				}
				depth := 0
				x := &explorer{p: p, unsynced: plan.unsynced, files: plan.files, operations: plan.operations, every: func(t *testing.T, worker int, s state) {
					checkers[worker].t = t
					checkers[worker].crash(s, depth)
				}}
				places, programs, begin := x.start(t), 0, time.Now()
				longest := testsize.Pick(1, 1, len(plan.nested))
				if p == disk.Adversarial {
					longest = testsize.Pick(1, 2, len(plan.nested))
				}
				for length, nested := range plan.nested {
					if length == longest {
						break
					}
					depth = testsize.Pick(0, 0, nested)
					places = x.longer(t, places, workers)
					if t.Failed() {
						return
					}
					programs += power(len(plan.operations), length+1)
					looked := 0
					for _, c := range checkers {
						looked += c.looked
					}
					t.Logf("up to length %d: %d programs in %d places, %d operations examined with %d states, %d images; %d crashes in recoveries; %s so far",
						length+1, programs, len(x.known), x.examined.Load(), x.passed.Load(), looked, depth, time.Since(begin).Round(time.Millisecond))
				}
			})
		}
	}
}

func power(base, exponent int) int {
	n := 1
	for range exponent {
		n *= base
	}
	return n
}

// The reductions skip no image: examining every program individually yields the same images and
// obligations.
func TestReductionsLoseNothing(t *testing.T) {
	testsize.Require(t, testsize.Long)
	length := testsize.Pick(2, 2, 2, 3)
	with := append([]string{nameUnsynced}, operations...)
	for _, c := range []struct {
		unsynced
		files      *FileShare
		operations []string
	}{
		{noneUnsynced, nil, with}, {indexUnsynced, nil, with}, {hintsUnsynced, nil, with},
		{indexUnsynced, NewFileShare(0), append([]string{later}, with...)},
	} {
		for _, p := range []disk.Personality{disk.Adversarial, disk.Ordered} {
			t.Run(fmt.Sprint(c.unsynced, " ", p, " ", shareName(c.files)), func(t *testing.T) {
				t.Parallel()
				images := func(all bool) (found map[[2]uint64]bool, examined int64) {
					found = map[[2]uint64]bool{}
					x := &explorer{p: p, unsynced: c.unsynced, files: c.files, operations: c.operations, all: all, every: func(_ *testing.T, _ int, s state) {
						debts := s.obligation()
						for img := range s.disk.Crashes(0) {
							found[[2]uint64{img.Hash(), debts}] = true
						}
						s.disk.ProcessCrash()
						found[[2]uint64{s.disk.StateHash(), debts}] = true
					}}
					places := x.start(t)
					for range length {
						places = x.longer(t, places, 1)
					}
					return found, x.examined.Load()
				}
				all, programs := images(true)
				merged, examined := images(false)
				require.Less(t, examined, programs)
				require.Equal(t, len(all), len(merged))
				require.Equal(t, all, merged)
				t.Logf("%d programs, %d examined, %d images", programs, examined, len(all))
			})
		}
	}
}
