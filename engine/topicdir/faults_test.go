package topicdir

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/engine/event"
	"narad/env/vfs"
	"narad/internal/base"
	"narad/internal/metastore"
	"narad/segment"
	"narad/sim/disk"
)

// step is an operation on a tree that has the given paths, as for add.
type step struct {
	paths   []string
	prepare func(*fixture)
	do      func(*fixture) error
	want    []string // as from contents
	// inOrder lists paths of which no crash may leave an earlier one without the later ones.
	inOrder []string
	absorbs bool // it may succeed although a write has failed
	// unsynced says that the result need not be durable after a "retry", or "ever".
	unsynced string
}

var randomID = regexp.MustCompile(`[0-9a-f]{16}`)

// contents returns the lists on d and the leaves below topics/, except in stale directories. It
// writes a random incarnation as X.
func contents(t *testing.T, d *disk.Disk) (all []string) {
	root, err := disk.FS(d).OpenRoot("data", false)
	require.NoError(t, err)
	var walk func(path string)
	walk = func(path string) {
		dir, err := root.OpenDir(path)
		if err != nil {
			return
		}
		entries, _ := dir.List()
		if len(entries) == 0 && strings.Contains(path, "/") {
			all = append(all, path+"/")
		}
		for _, e := range entries {
			switch name := path + "/" + e.Name; {
			case parseMark(name).Mark == StaleMark || strings.HasSuffix(name, ".tmp"):
			case e.Dir:
				walk(name)
			case path == ListDir:
				topic, held, err := ReadList(root, name)
				require.NoError(t, err)
				all = append(all, fmt.Sprint("list ", topic, slices.Sorted(maps.Keys(held))))
			case e.Name == IncarnationFile:
				id, _ := vfs.ReadFile(root, name, maxSmallFile)
				all = append(all, name+"="+string(id))
			default:
				all = append(all, name)
			}
		}
	}
	walk(Name)
	walk(ListDir)
	for i, path := range all {
		path = strings.TrimPrefix(path, Name+"/")
		all[i] = randomID.ReplaceAllStringFunc(path, func(id string) string {
			if id == string(oldID) || id == string(newID) {
				return id
			}
			return "X"
		})
	}
	return all
}

// run fails the step's n-th file call: "once", "always", or "late", after it took effect (vfs D6).
// It reports whether there was such a call.
func (s step) run(t *testing.T, n int, mode string) bool {
	f := newFixture(t, s.paths...)
	if s.prepare != nil {
		s.prepare(f)
	}
	f.medium.SyncAll()
	var failed disk.Op
	f.hook = func(op disk.Op) error {
		if op.Kind.Changes() && s.inOrder != nil && mode == "once" {
			s.checkOrder(f)
		}
		if n--; n == 0 {
			failed = op
		} else if mode != "always" || op.Kind != failed.Kind || op.Path != failed.Path {
			return nil
		}
		switch {
		case op.Kind == disk.OpRename && mode == "late":
			_ = f.disk.Rename(op.Path, op.Target)
		case op.Kind == disk.OpRemove && mode == "late":
			_ = f.disk.Remove(op.Path)
		}
		return syscall.EIO
	}
	err := s.do(f)
	f.hook = nil
	what := fmt.Sprint(failed, " fails ", mode)
	if err != nil || failed.Kind.Changes() && !s.absorbs {
		require.ErrorIs(t, err, syscall.EIO, what)
		require.NoError(t, s.do(f), what)
	}
	require.ElementsMatch(t, s.want, contents(t, f.medium), what)
	if s.unsynced == "" || s.unsynced == "retry" && failed.N == 0 {
		require.ElementsMatch(t, s.want, contents(t, f.medium.Durable()), "%s: durable", what)
	}
	return n <= 0
}

func (s step) checkOrder(f *fixture) {
	for image := range f.medium.Crashes(8) {
		left := contents(f.t, image)
		for i, later := range s.inOrder[1:] {
			if slices.Contains(left, s.inOrder[i]) {
				require.Contains(f.t, left, later)
			}
		}
	}
}

// joined returns a preparation that lists the partitions of purged under a volume, and then starts
// as volume v.
func joined(volume string, partitions ...int32) func(*fixture) {
	return func(f *fixture) {
		require.NoError(f.t, f.disk.Mkdir(ListDir))
		require.NoError(f.t, f.Join(volume))
		if volume != "" {
			held := map[int32]Holding{}
			for _, p := range partitions {
				held[p] = Holding{}
			}
			require.NoError(f.t, f.writeList(purged, len(held), held))
		}
		require.NoError(f.t, f.Join("v"))
	}
}

// arranging returns an operation that arranges purged. All groups are like g, and only the
// first has a seat on volume v.
func arranging(t *testing.T, g metastore.Group, all ...metastore.Assignment) func(*fixture) error {
	info := newFixture(t).create("t", newID)
	info.Partitions = int32(len(all))
	if all[0].Replicated() {
		info.Replicas = metastore.ReplicationFactor
	}
	var records []metastore.Record
	put := func(bucket, key string, v any) {
		value, err := json.Marshal(v)
		require.NoError(t, err)
		records = append(records, metastore.Record{Bucket: bucket, Key: []byte(key), Value: value})
	}
	for i := range all {
		all[i].Owner = "n"
	}
	put(metastore.TopicBucket, "t", struct {
		metastore.Topic
		Assignments []metastore.Assignment `json:"assignments"`
	}{info, all})
	g.Preferred, g.Seats = "n", []metastore.Seat{{Member: "n", Volume: "v"}}
	for g.Number = 1; g.Number <= metastore.Groups; g.Number++ {
		put(metastore.MemberBucket, fmt.Sprintf("\x00group-%02d", g.Number), g)
		g.Seats[0].Volume = "w"
	}
	put(metastore.MemberBucket, "n", metastore.Member{ID: "n", Volume: "v"})
	state, err := metastore.LoadState(1, slices.Values(records))
	require.NoError(t, err)
	return func(f *fixture) error {
		if placement := state.Placement("t"); !f.Arranged(newID, placement) {
			return f.Arrange(info, placement)
		}
		return nil
	}
}

// INV-38: one replica's failure keeps a restored volume's list, but the others' changes are synced.
func TestPartlyArrangedReplicasAreDurable(t *testing.T) {
	ours := owned("t", newID)
	f := newFixture(t, ours, "t/p00000/", "t/p00001/log")
	joined("earlier", 0, 1)(f)
	f.medium.SyncAll()
	f.fail("open topics/t/p00000", syscall.EIO)
	seated, left := metastore.Assignment{Group: 1}, metastore.Assignment{Group: 2}
	require.ErrorIs(t, arranging(t, metastore.Group{Lineage: 1}, seated, left)(f), syscall.EIO)
	want := []string{ours, "t/p00000/", "t/p00001.old-0/log", "list t[0 1]"}
	require.ElementsMatch(t, want, contents(t, f.medium.Durable()))
}

// Each file call of each operation fails in turn. The operation reports that or succeeds anyway,
// and one retry leaves the same durable tree as if nothing had failed.
func TestEveryCallFails(t *testing.T) {
	type paths = []string
	type assignment = metastore.Assignment
	var (
		next, log     = NextName(purged), "t/p00000/log"
		former, ours  = owned("t", oldID), owned("t", newID)
		kept, keptNew = "t.kept-" + string(oldID), "t.kept-" + string(newID)
		keptFormer    = paths{owned(kept, oldID), kept + "/p00000/log"}
		plain         = metastore.Group{Lineage: 1}
		refounded     = metastore.Group{Lineage: 2}
		converging    = metastore.Group{Lineage: 2, Converging: true}
		seated, left  = assignment{Group: 1}, assignment{Group: 2}
	)
	mount := func(f *fixture) { f.mount("t") }
	bury := func(f *fixture) { f.bury(oldID) }
	locate := func(f *fixture) error { return f.Locate(purged) }
	provide := func(f *fixture) error { return f.Provide(purged) }
	tidy := func(f *fixture) error { return f.Tidy("t", NoneAddressed) }
	inTopic := func(do func(vfs.Dir) error) func(*fixture) error {
		return func(f *fixture) error { return f.In("t", do) }
	}
	// expect turns the outcome that a step should have into nil.
	expect := func(ok bool, err error) error {
		if ok {
			return nil
		}
		return errors.Join(err, errors.New("unexpected outcome"))
	}
	leaving := func(volume string, g metastore.Group, kind Kind) step {
		return step{
			paths: paths{ours, log, "t/" + UsedName(0)}, prepare: joined(volume, 0),
			do:   arranging(t, g, left),
			want: paths{ours, "t/p00000." + string(kind) + "-0/log", "list t[]"}, unsynced: "retry",
		}
	}

	for name, s := range map[string]step{
		"make": {
			do: func(f *fixture) error {
				if err := tidy(f); err != nil {
					return err
				}
				return f.Make("t", purged)
			},
			want: paths{ours, "t/p00000/"},
		},
		"complete a purge": {
			paths: paths{former, log, owned(next, newID), next + "/p00000/"}, prepare: bury,
			do:   func(f *fixture) error { return f.Place(purged, next) },
			want: paths{ours, "t/p00000/"}, unsynced: "retry",
		},
		"purge in a mount point": {
			paths: paths{former, log, owned(next, newID)}, do: locate,
			prepare: func(f *fixture) { bury(f); mount(f) },
			want:    paths{ours, "t/p00000/"}, unsynced: "retry",
		},
		"locate on a read-only disk": {
			paths: paths{ours}, do: locate, want: paths{ours},
			prepare: func(f *fixture) { f.fail("sync topics/t", syscall.EROFS) },
		},
		"messages beside a mount point": {
			paths: paths{"t/", owned(next, newID), next + "/p00000/log"}, prepare: mount,
			do: func(f *fixture) error {
				err := locate(f)
				return expect(errors.Is(err, errMoveByHand), err)
			},
			want: paths{"t/", owned(next, newID), next + "/p00000/log"}, unsynced: "ever",
		},
		"return from quarantine": {
			paths: paths{former, log, owned(keptNew, newID)}, do: locate,
			want: append(paths{ours}, keptFormer...), absorbs: true, unsynced: "retry",
		},
		"remove": {
			paths: paths{former, log}, do: func(f *fixture) error { return f.tryRemove("t") },
			inOrder: paths{log, former}, unsynced: "retry",
		},
		"empty in place": {
			paths: paths{former, log, "t/a"}, prepare: mount,
			do:   func(f *fixture) error { return f.MarkStale("t", oldID) },
			want: paths{"t/"}, inOrder: paths{log, "t/a", former}, unsynced: "retry",
		},
		"reuse a replica's mount point": {
			paths:   paths{former, log, "t/" + UsedName(0), "t/" + UsedName(1) + ".tmp"},
			prepare: func(f *fixture) { joined("")(f); mount(f); bury(f) },
			do:      provide, want: paths{ours}, unsynced: "retry",
		},
		"empty a lower layer": {
			paths: paths{former}, do: tidy, unsynced: "retry",
			prepare: func(f *fixture) { f.fail("rename topics/t", syscall.EXDEV) },
		},
		"quarantine": {paths: paths{former, log}, do: tidy, want: keptFormer, unsynced: "retry"},
		"quarantine a mount point": {
			paths: paths{former, log}, prepare: mount, do: tidy, want: paths{former, log},
		},
		"quarantine without an owner": {
			paths: paths{log}, do: tidy, want: paths{"t.kept-X/p00000/log"}, unsynced: "retry",
		},
		"clear": {
			paths: paths{former, log, "no topic/p00000/log"},
			do: func(f *fixture) error {
				f.events = nil
				err := f.Clear(NoneAddressed)
				for _, e := range f.events {
					if failure, ok := e.(event.TidyFailed); ok {
						err = failure.Err
					}
				}
				return err
			},
			want: append(paths{"no topic/p00000/log"}, keptFormer...), unsynced: "retry",
		},
		"reject orphans": {
			paths: paths{"a/notes.txt", former},
			do: func(f *fixture) error {
				err := f.RejectOrphans("meta")
				return expect(strings.Contains(fmt.Sprint(err), "topics/t exists"), err)
			},
			want: paths{"a/notes.txt", former},
		},
		"first join": {
			prepare: func(f *fixture) { f.create("t", newID); f.add(ours) },
			do:      func(f *fixture) error { return f.Join("v") },
			want:    paths{ours, "list t[0]"}, unsynced: "retry",
		},
		"forget": {
			paths: paths{ours, log}, unsynced: "ever",
			prepare: func(f *fixture) { joined("v", 0)(f); f.bury(newID) },
			do:      func(f *fixture) error { return f.Forget(f.Ended(f.opts.Store.State()), NoneAddressed) },
		},
		"forget without a tombstone": {
			paths: paths{ours, log}, prepare: joined("v", 0), unsynced: "ever",
			do: func(f *fixture) error { return f.Forget(f.Ended(f.opts.Store.State()), NoneAddressed) },
			want: paths{
				owned("t"+string(QuarantineMark)+string(newID), newID),
				QuarantineMark.name("t", newID) + "/p00000/log",
			},
		},
		"provide": {
			paths: paths{former, log}, prepare: joined("v"), do: provide,
			want: append(paths{ours, "list t[]"}, keptFormer...), unsynced: "retry",
		},
		"provide what exists": {
			paths: paths{ours, log}, prepare: joined(""), do: provide, want: paths{ours, log},
		},
		"provide from quarantine": {
			paths: paths{owned(keptNew, newID), keptNew + "/p00000/log"}, prepare: joined(""),
			do: provide, want: paths{ours, log}, unsynced: "retry",
		},
		"provide after a restore": {
			prepare: joined("earlier", 0), do: provide, want: paths{ours, "list t[0]"},
		},
		"not found without a list": {
			paths: paths{ours}, prepare: joined(""), want: paths{ours},
			do: func(f *fixture) error {
				found, err := f.Found(purged)
				return expect(!found, err)
			},
		},
		"arrive and install": {
			paths: paths{ours, "t/p00001.incoming-2/log"}, prepare: joined(""),
			do: arranging(t, plain,
				assignment{Volume: "v"}, assignment{Volume: "v", Since: 3, Copied: true}),
			want: paths{ours, "t/p00000/", "t/p00001/log", "list t[0 1]"},
		},
		// Only a listed replica that is missing has lost records.
		"restored replicas": {
			paths: paths{ours, log}, prepare: joined("earlier", 0, 1),
			do:   arranging(t, converging, seated, seated, seated),
			want: paths{ours, log, "t/p00001/", "t/" + UsedName(1), "t/p00002/", "list t[0 1 2]"},
		},
		"leave a restored volume":   leaving("earlier", plain, Old),
		"leave a refounded group":   leaving("v", refounded, Old),
		"leave before it converges": leaving("v", converging, Quarantined),
		"leave it after a restore":  leaving("earlier", refounded, Quarantined),
		"quarantine a partition": {
			do: inTopic(func(d vfs.Dir) error {
				_, err := SetAside(d, 0, Quarantined)
				return ignoreMissing(err)
			}),
			paths: paths{log}, want: paths{"t/p00000.aside-0/log"}, unsynced: "retry",
		},
		"become": {
			paths: paths{"t/p00000.old-0/log"},
			do: inTopic(func(d vfs.Dir) error {
				return ignoreMissing((&Copy{Kind: Old}).Become(d, Quarantined))
			}),
			want: paths{"t/p00000.aside-0/log"}, unsynced: "retry",
		},
		"another's directory": {
			prepare: func(f *fixture) {
				// The second cell is torn.
				file := make([]byte, segment.BoundsCellAt+segment.BoundsCellSize)
				segment.PutBounds(file, segment.Bounds{Identity: Identity(oldID, 0)})
				f.add("t/" + segment.BoundsFile + "=" + string(file))
				f.create("u", oldID)
			},
			do: func(f *fixture) error {
				err := f.In("t", func(d vfs.Dir) error { return f.Belongs(d, base.Key{}, newID) })
				return expect(strings.Contains(fmt.Sprint(err), "to partition 0 of topic u"), err)
			},
			want: paths{"t/" + segment.BoundsFile},
		},
	} {
		t.Run(name, func(t *testing.T) {
			for _, mode := range []string{"once", "always", "late"} {
				for n := 1; s.run(t, n, mode); n++ {
				}
			}
		})
	}
}
