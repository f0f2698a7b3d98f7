package metastore

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"syscall"
	"testing"

	"narad/env"
	"narad/env/vfs"
	"narad/internal/testutil/testsize"
	"narad/sim/disk"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"
)

// script is a sequence of changes and the state after each: states[n] is the state at version n.
type script struct {
	changes []func(s Store) error
	states  [][]Topic
	more    []string // users and schemas, as rendered by describeExtras
}

// describeExtras renders what a store holds besides topics.
func describeExtras(s Store) string {
	var b strings.Builder
	for _, u := range s.Users() {
		fmt.Fprintf(&b, "user %s %s %v %v; ", u.Name, u.PasswordHash, u.Grants, u.UpdatedAtMs)
	}
	for _, t := range s.List("", 0) {
		for _, v := range s.Schemas(t.Name) {
			fmt.Fprintf(&b, "schema %s %d %.9s %d; ", t.Name, v.Version, v.Document, len(v.Document))
		}
	}
	return b.String()
}

// newScript builds a script of creates, updates, deletes, a recreation, and user and schema
// changes. The expected states come from plain maps.
func newScript() *script {
	st := &script{states: [][]Topic{nil}, more: []string{""}}
	now := map[string]Topic{}
	users, schemas := map[string]string{}, map[string][]string{}
	add := func(change func(s Store) error) {
		st.changes = append(st.changes, change)
		var state []Topic
		for _, t := range now {
			state = append(state, t)
		}
		slices.SortFunc(state, func(a, b Topic) int { return compareNames(a, b) })
		st.states = append(st.states, state)
		more := ""
		for _, name := range slices.Sorted(maps.Keys(users)) {
			more += users[name]
		}
		for _, t := range state {
			more += strings.Join(schemas[t.Name], "")
		}
		st.more = append(st.more, more)
	}
	user := func(name, hash string, grants []Grant, at int64, change func(s Store) error) {
		users[name] = fmt.Sprintf("user %s %s %v %v; ", name, hash, grants, at)
		add(change)
	}
	schema := func(name string, size int) {
		document, id, base := []byte(`"`+strings.Repeat("s", size-2)+`"`), now[name].ID, len(schemas[name])
		schemas[name] = append(schemas[name], fmt.Sprintf("schema %s %d %.9s %d; ", name, base+1, document, size))
		add(func(s Store) error { _, err := s.AppendSchema(name, id, base, document); return err })
	}
	create := func(name string, number int) {
		now[name] = topic(name, number)
		add(func(s Store) error { return s.Create(topic(name, number)) })
	}
	update := func(name string, partitions int32) {
		t := now[name]
		t.Partitions = partitions
		now[name] = t
		add(func(s Store) error {
			_, err := s.Update(name, t.ID, func(t *Topic) error { t.Partitions = partitions; return nil })
			return err
		})
	}
	replace := func(name string, number int) {
		old := now[name].ID
		t := now[name]
		t.ID = topic(name, number).ID
		now[name] = t
		add(func(s Store) error { return s.Replace(old, t) })
	}
	remove := func(name string) {
		id := now[name].ID
		delete(now, name)
		delete(schemas, name)
		add(func(s Store) error { return s.Delete(name, id) })
	}
	create("b", 1)
	create("a", 2)
	update("b", 5)
	remove("a")
	create("A", 3)
	update("A", 4)
	replace("A", 77)
	remove("b")
	create("b", 4)
	// The names are long so that entries span sectors, which are lost independently.
	long := strings.Repeat("x", MaxNameLength-1)
	create(long+"1", 5)
	create(long+"2", 6)
	update(long+"1", 9)
	remove(long + "2")
	grants := []Grant{{Action: ActionConsume, Patterns: []string{"a*"}}}
	user("u", "h1", nil, 1, func(s Store) error { return s.CreateUser(User{Name: "u", PasswordHash: []byte("h1"), UpdatedAtMs: 1}) })
	user("u", "h1", grants, 2, func(s Store) error { return s.SetGrants("u", grants, 2) })
	owned := topic("owned", 8)
	owned.Owner = "u"
	now["owned"], schemas["owned"] = owned, []string{"schema owned 1 true 4; "}
	add(func(s Store) error { return s.CreateWithSchema(owned, []byte("true")) })
	user("u", "h2", grants, 3, func(s Store) error { return s.SetPassword("u", []byte("h2"), 3) })
	schema("owned", 700)
	replace("owned", 78)
	free := now["owned"]
	free.Owner = ""
	now["owned"] = free
	delete(users, "u")
	add(func(s Store) error { return s.DeleteUser("u") })
	create(long+"3", 7)
	remove("A")
	return st
}

func compareNames(a, b Topic) int {
	switch {
	case a.Name < b.Name:
		return -1
	case a.Name > b.Name:
		return 1
	}
	return 0
}

// play opens the store on a disk and applies the remaining changes until one fails. It reports the
// number acknowledged so far to answered, and returns the error that stopped it.
func (st *script) play(fs vfs.FS, acked func(n int)) error {
	dir, err := fs.OpenRoot("meta", true)
	if err != nil {
		return err
	}
	defer dir.Close()
	l, err := openLocal(env.OS(), dir)
	if err != nil {
		return err
	}
	l.compactMin = 1200 // a compaction every few changes
	acked(int(l.Version()))
	for n := int(l.Version()); n < len(st.changes); n++ {
		if err := st.changes[n](l); err != nil {
			return err
		}
		acked(n + 1)
	}
	return l.Close()
}

// verify opens the store after a crash, checks that its version is in [low, high] and that its
// state matches that version, and returns the version.
func (st *script) verify(t testing.TB, d *disk.Disk, low, high int, what any) int {
	dir, err := disk.FS(d).OpenRoot("meta", true)
	require.NoError(t, err, "%v", what)
	defer dir.Close()
	l, err := openLocal(env.OS(), dir)
	require.NoError(t, err, "%v", what)
	version := int(l.Version())
	require.True(t, version >= low && version <= high, "%v: version %d, acknowledged %d, attempted %d", what, version, low, high)
	got := l.List("", 0)
	require.Equal(t, len(st.states[version]), len(got), "%v", what)
	for i := range got {
		require.Equal(t, st.states[version][i], got[i], "%v", what)
	}
	require.Equal(t, st.more[version], describeExtras(l), "%v", what)
	require.NoError(t, l.Close())
	return version
}

// TestEveryCrash interrupts the script before every mutating call, with a process crash and with
// every possible power loss. The recovered state has all acknowledged changes (M1), is a prefix
// (M2), and survives a further power loss (M3).
func TestEveryCrash(t *testing.T) {
	for _, p := range []disk.Personality{disk.Adversarial, disk.Ordered} {
		t.Run(p.String(), func(t *testing.T) {
			st, d := newScript(), disk.New(p)
			images, acked := 0, 0
			check := func(what any) {
				high := min(acked+1, len(st.changes))
				process := d.Clone()
				process.ProcessCrash()
				served := st.verify(t, process, acked, high, what)
				for image := range process.Crashes(0) { // a power loss right after opening
					images++
					st.verify(t, image, served, served, what)
				}
				for image := range d.Crashes(2000) {
					images++
					served := st.verify(t, image, acked, high, what)
					for second := range image.Crashes(0) {
						images++
						st.verify(t, second, served, served, what)
					}
				}
			}
			hook := func(op disk.Op) error {
				if op.Kind.Changes() {
					check(op)
				}
				return nil
			}
			require.NoError(t, st.play(disk.FS(d, hook), func(n int) { acked = n }))
			check("the end")
			require.Equal(t, len(st.changes), acked)
			t.Logf("%d images", images)
			require.Greater(t, images, 300)
		})
	}
}

// TestCrashInRecovery crashes recovery itself before each of its calls, again in every possible
// way.
func TestCrashInRecovery(t *testing.T) {
	testsize.Require(t, testsize.Long)
	st, d := newScript(), disk.New(disk.Adversarial)
	images, acked := 0, 0
	reopen := func(image *disk.Disk, what any) {
		low, high := acked, min(acked+1, len(st.changes))
		hook := func(op disk.Op) error {
			if !op.Kind.Changes() {
				return nil
			}
			again := image.Clone()
			again.ProcessCrash()
			st.verify(t, again, low, high, []any{what, op})
			for second := range image.Crashes(100) {
				images++
				st.verify(t, second, low, high, []any{what, op})
			}
			return nil
		}
		dir, err := disk.FS(image, hook).OpenRoot("meta", true)
		require.NoError(t, err)
		l, err := openLocal(env.OS(), dir)
		require.NoError(t, err)
		require.NoError(t, l.Close())
		require.NoError(t, dir.Close())
	}
	hook := func(op disk.Op) error {
		// Syncs matter most, because everything is pending just before them.
		if op.Kind == disk.OpSync || op.Kind == disk.OpSyncDir {
			process := d.Clone()
			process.ProcessCrash()
			reopen(process, op)
			for image := range d.Crashes(24) {
				reopen(image, op)
			}
		}
		return nil
	}
	require.NoError(t, st.play(disk.FS(d, hook), func(n int) { acked = n }))
	t.Logf("%d images", images)
	require.Greater(t, images, 500)
}

// TestEveryFailure fails each call once. The store must then reject changes but serve reads (M6),
// reopening must find every acknowledged change, and a later power loss must change nothing. A
// failed sync loses its pages, either immediately or at the next power loss.
func TestEveryFailure(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	for _, keepVisible := range []bool{true, false} {
		for _, cause := range []error{syscall.EIO, syscall.ENOSPC} {
			failures := 0
			for n := 1; ; n++ {
				st, d := newScript(), disk.New(disk.Adversarial)
				acked, failed := 0, false
				var failedOp disk.Op
				hook := func(op disk.Op) error {
					if op.N != n {
						return nil
					}
					failed, failedOp = true, op
					if op.Kind == disk.OpSync {
						d.SyncFails(op.Ino, keepVisible)
					}
					if op.Kind == disk.OpWrite && op.Len > 20 {
						return &disk.Short{N: int(op.Len) - 7, Err: cause}
					}
					return cause
				}
				err := st.play(disk.FS(d, hook), func(n int) { acked = n })
				if !failed {
					require.NoError(t, err)
					break
				}
				failures++
				what := fmt.Sprintf("%v fails with %v", failedOp, cause)
				if err != nil {
					require.ErrorIs(t, err, cause, what)
				} // otherwise the failure was harmless: a close, or a missing temporary file
				high := min(acked+1, len(st.changes))
				images := slices.Collect(d.Crashes(500))
				d.ProcessCrash()
				served := st.verify(t, d, acked, high, what)
				for image := range d.Crashes(0) {
					st.verify(t, image, served, served, what)
				}
				for _, image := range images {
					st.verify(t, image, acked, high, what)
				}
			}
			require.Greater(t, failures, 50)
		}
	}
}

// M6: after a failure every change is rejected with the cause, reads continue, and the failed
// change is not visible.
func TestLatch(t *testing.T) {
	d := disk.New(disk.Adversarial)
	broken := false
	dir := openDir(t, disk.FS(d, func(op disk.Op) error {
		if broken && op.Kind == disk.OpSync {
			broken = false // fail only once, so that a retry would succeed
			return syscall.EIO
		}
		return nil
	}), "meta")
	l := open(t, dir)
	require.NoError(t, l.Create(topic("a", 1)))
	broken = true
	for i, name := range []string{"b", "c"} {
		err := l.Create(topic(name, i+2))
		require.ErrorIs(t, err, ErrFailed)
		require.ErrorIs(t, err, syscall.EIO)
	}
	require.False(t, broken)
	require.ErrorIs(t, l.Delete("a", topic("a", 1).ID), ErrFailed)
	require.Equal(t, []string{"a"}, names(l.List("", 0)))
	require.NoError(t, l.Close())
	l = open(t, dir)
	require.NoError(t, l.Create(topic("c", 3)))
	require.NoError(t, l.Close())
}

// TestRandomCrashes checks long random histories with restarts, process crashes and power losses
// against a list of states.
//
// M1 M2 M3 M5
func TestRandomCrashes(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		personality := disk.Personality(rapid.IntRange(0, 1).Draw(t, "personality"))
		d := disk.New(personality)
		states := []map[string]Topic{{}}
		acked, minted := 0, 0
		chooser := choose(func(n int) int { return rapid.IntRange(0, n-1).Draw(t, "survives") })
		for range rapid.IntRange(1, 6).Draw(t, "restarts") {
			stop := rapid.IntRange(1, 60).Draw(t, "stop") // calls until this run crashes
			dead := errors.New("dead")
			hook := func(op disk.Op) error {
				if op.N < stop {
					return nil
				}
				if op.Kind == disk.OpWrite && op.N == stop {
					return &disk.Short{N: rapid.IntRange(0, int(op.Len)).Draw(t, "short"), Err: dead}
				}
				return dead
			}
			l := openAlive(t, disk.FS(d, hook), dead)
			for l != nil && l.failure == nil {
				version := int(l.Version())
				if version < acked || version >= len(states) {
					t.Fatalf("version %d, acknowledged %d of %d", version, acked, len(states)-1)
				}
				states = states[:version+1] // an unacknowledged change was not applied
				acked = version
				state := states[version]
				if got := l.List("", 0); len(got) != len(state) {
					t.Fatalf("%v, want %v", got, state)
				}
				for _, got := range l.List("", 0) {
					if got != state[got.Name] {
						t.Fatalf("%v, want %v", got, state[got.Name])
					}
				}
				name := string(rune('a' + rapid.IntRange(0, 5).Draw(t, "name")))
				next := map[string]Topic{}
				for k, v := range state {
					next[k] = v
				}
				was, exists := state[name]
				var err error
				switch {
				case !exists:
					minted++
					next[name] = topic(name, minted)
					states = append(states, next)
					err = l.Create(next[name])
				case rapid.Bool().Draw(t, "delete"):
					delete(next, name)
					states = append(states, next)
					err = l.Delete(name, was.ID)
				default:
					was.Partitions++
					next[name] = was
					states = append(states, next)
					_, err = l.Update(name, was.ID, func(t *Topic) error { t.Partitions++; return nil })
				}
				if err == nil {
					acked++
				} else if !errors.Is(err, dead) {
					t.Fatal(err)
				}
			}
			if rapid.Bool().Draw(t, "power") {
				d.PowerLoss(chooser)
			} else {
				d.ProcessCrash()
			}
		}
	})
}

type choose func(n int) int

func (c choose) Choose(n int) int { return c(n) }

// openAlive opens the store, or returns nil if the run crashes first.
func openAlive(t *rapid.T, fs vfs.FS, dead error) *Local {
	dir, err := fs.OpenRoot("meta", true)
	if err == nil {
		var l *Local
		if l, err = openLocal(env.OS(), dir); err == nil {
			l.compactMin = 700
			return l
		}
	}
	if !errors.Is(err, dead) {
		t.Fatal(err)
	}
	return nil
}
