package workload

import (
	"bytes"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	"narad/committer"
	"narad/engine"
	"narad/engine/event"
	"narad/env"
	"narad/env/vfs"
	"narad/internal/dispatch"
	"narad/internal/ledger"
	"narad/internal/private"
	"narad/internal/statefile"
	"narad/sim"
	"narad/sim/disk"
)

// Wear spares what a node needs, because the checkers cannot follow a node that has lost it. Runs
// with wear therefore end on a spare machine, where any one file or directory is damaged. Its
// clients check that the damage is contained and never silent, and that a refusal destroys nothing
// (INV-37).

// damageRounds is the number of copies of the specimen that a run damages.
const damageRounds = 6

// The specimen's topics have one partition each. Two are plain and two tracked, so that each file
// has a twin to be mistaken for. The messages of the last are in a spill log.
var specimenTopics = []string{"plain1", "plain2", "tracked1", "tracked2", spilledTopic}

const (
	spilledTopic = "spilled"
	spillDir     = "data/ingress/parked"
)

// specimen is a data directory with known contents.
type specimen struct {
	*run
	m      *sim.Machine
	intact *disk.Disk
	sizes  []int           // of the payloads of each topic
	acked  map[string]bool // by payload
	damage string          // describes the current round

	// These are what the current process has reported, by topic.
	lost    map[string]int
	refused map[string]bool
}

// damageCopies builds a specimen, and checks several damaged copies of it.
func (r *run) damageCopies() {
	s := &specimen{run: r, acked: map[string]bool{}}
	s.m = r.w.Machine("spare", sim.MachineConfig{Latency: calm(), Platform: r.plan.Platform})
	if err := s.serve(s.fill); err != nil {
		r.fail("INV-02", "spare: failed to start: %v", err)
	}
	s.intact = s.m.Disk().Clone()
	s.m.JumpWall(specimenDelay)
	for range damageRounds {
		s.m.ReplaceDisk(s.intact.Clone())
		s.round()
	}
}

// serve runs one process, from the start of its engine to a graceful stop. It returns the error
// with which the engine has refused to start.
func (s *specimen) serve(use func(*engine.Internals)) (err error) {
	s.lost, s.refused = map[string]int{}, map[string]bool{}
	s.m.Boot(func(e *env.Env) {
		var eng *engine.Internals
		eng, err = engine.OpenInternals("data", engine.Options{
			Env: e, SegmentBytes: 1 << 12, WALSegmentBytes: 1 << 14, LedgerEntries: 8,
			Coarse: true, Listener: s.listen,
		})
		if err != nil {
			return
		}
		use(eng)
		if err := eng.Close(); err != nil && len(s.refused) == 0 {
			s.fail("INV-10", "spare: %s: failed to stop: %v", s.damage, err)
		}
	}).Wait()
	return err
}

func (s *specimen) listen(v engine.Event) {
	switch v := v.(type) {
	case event.CorruptSkipped:
		s.lost[v.Key.Topic]++
	case dispatch.SpillDamaged:
		s.lost[v.Key.Topic] += int(v.Damage.Lost)
	case dispatch.SpillFailed:
		s.refused[v.Key.Topic] = true
	}
}

// specimenDelay outlasts the process that fills the specimen, so that its ledgers keep their runs.
const specimenDelay = 30 * time.Minute

func (s *specimen) payload(topic string, i int) []byte {
	return append(fmt.Appendf(nil, "%s %03d ", topic, i), bytes.Repeat([]byte("x"), s.sizes[i])...)
}

// fill gives each topic several segments, and acks some of their messages.
func (s *specimen) fill(eng *engine.Internals) {
	for _, topic := range specimenTopics {
		s.must(errOf(eng.CreateTopic(engine.TopicSpec{
			Name: topic, Partitions: 1, Visibility: time.Hour,
			Tracked: strings.HasPrefix(topic, "tracked"),
		})))
	}
	s.m.SetFaults(failEverything("data/topics/"+spilledTopic+"/", false))
	for range 6 {
		first := len(s.sizes)
		for range 3 + s.w.Choose(3) {
			s.sizes = append(s.sizes, s.w.Choose(900))
		}
		for _, topic := range specimenTopics {
			var batch []engine.Message
			for i := first; i < len(s.sizes); i++ {
				m := engine.Message{Payload: s.payload(topic, i)}
				if strings.HasPrefix(topic, "tracked") && i%3 > 0 {
					m.Delay = specimenDelay
				}
				batch = append(batch, m)
			}
			s.must(eng.ProduceBatch(topic, batch))
		}
		s.e.Sleep(50 * time.Millisecond) // for a frame of their own
	}

	for _, topic := range specimenTopics[:len(specimenTopics)-1] {
		ds, err := eng.ConsumeBatch(&private.ConsumeRequest{Topic: topic, Wait: stepTimeout}, 12, nil)
		s.must(err)
		for _, d := range ds {
			if s.w.Chance(2, 3) {
				s.must(eng.Ack(topic, d.Handle))
				s.acked[string(d.Payload)] = true
			}
		}
	}
	for in := eng.Ingress(); in.Checkpoint < in.Next; in = eng.Ingress() {
		s.e.Sleep(time.Second) // until the spill
	}
	s.refused[spilledTopic] = true
}

func (s *specimen) must(err error) {
	if err != nil {
		s.w.Fail(fmt.Errorf("workload: preparing the spare machine: %w", err))
	}
}

// round damages one file or directory. If the engine refuses anything, it is restored.
func (s *specimen) round() {
	s.m.ClearFaults()
	victim := s.pickVictim()
	s.damage = victim.path + " " + s.harm(victim)
	if !needsCleanMark(victim.path) && s.w.Chance(1, 3) {
		s.replace("data/"+statefile.CleanMarkName, "")
		s.damage += ", without a clean mark"
	}
	s.m.Disk().SyncAll()
	s.w.Logf("spare: %s", s.damage)

	err := s.serve(func(eng *engine.Internals) { s.readAll(eng, victim.path) })
	switch {
	case err != nil && strings.HasPrefix(victim.path, "data/topics/"):
		s.fail("INV-37", "spare: %s, and the whole node refused to start: %v", s.damage, err)
	case err == nil && (len(s.refused) == 0 || len(s.lost) > 0):
		return
	}

	s.replace(victim.path, victim.path)
	s.m.Disk().SyncAll()
	s.damage += ", refused and restored"
	s.w.Logf("spare: %s", s.damage)
	err = s.serve(func(eng *engine.Internals) { s.readAll(eng, victim.path) })
	if err != nil || len(s.refused) > 0 || len(s.lost) > 0 {
		s.fail("INV-37", "spare: %s, but the start returned %v, with %v refused and %v lost",
			s.damage, err, s.refused, s.lost)
	}
}

// needsCleanMark reports whether only the clean mark can expose some damage to a file: the frontier
// has no checksum, a spill log may be torn or gone, and a partition may never have been written.
func needsCleanMark(name string) bool {
	holdsSpill := isUnder(name, spillDir) || isUnder(spillDir, name)
	return path.Base(name) == committer.OffsetFile || holdsSpill || isPartitionDir(name)
}

// pickVictim gives each kind of file the same chance, however many there are of it.
func (s *specimen) pickVictim() diskFile {
	all := filesUnder(s.intact, "data")[1:]
	var kinds []string
	for _, f := range all {
		if !slices.Contains(kinds, f.kind()) {
			kinds = append(kinds, f.kind())
		}
	}
	kind := pick(s.w, kinds...)
	return pick(s.w, slices.DeleteFunc(all, func(f diskFile) bool { return f.kind() != kind })...)
}

// kind is a file's path without the names of topics and the numbers of segments and runs.
func (f diskFile) kind() string {
	parts := strings.Split(f.path, "/")
	if len(parts) > 2 && parts[1] == "topics" {
		parts[2] = "*"
	}
	if ext := path.Ext(f.path); slices.Contains([]string{".log", ".idx", ".wal", ".run"}, ext) {
		parts[len(parts)-1] = "*" + ext
	}
	return path.Join(parts...)
}

// harm damages a file or directory, and says how.
func (s *specimen) harm(f diskFile) string {
	w, d := s.w, s.m.Disk()
	b := contents(d, f)
	way := w.Choose(8)
	if f.dir || len(b) == 0 {
		way %= 2
	}
	// Headers are at the start of a file, and the newest data at its end.
	near := w.Choose(min(len(b), 48) + 1)
	at := max(min(pick(w, near, len(b)-near, w.Choose(len(b)+1)), len(b)-1), 0)

	switch twins := s.twinsOf(f); {
	case way == 1 && len(twins) > 0:
		twin := pick(w, twins...)
		s.replace(f.path, twin.path)
		return "was replaced by " + twin.path
	case way <= 1:
		s.replace(f.path, "")
		return "was removed"
	case way == 2:
		s.must(d.Truncate(f.ino, int64(at)))
		return fmt.Sprint("was cut at byte ", at)
	case way == 3:
		at -= at % vfs.SectorSize
		s.must(d.WriteAt(f.ino, make([]byte, min(vfs.SectorSize, len(b)-at)), int64(at)))
		return fmt.Sprint("lost the sector at byte ", at)
	case way == 4:
		s.must(d.WriteAt(f.ino, b[at:], int64(len(b))))
		return fmt.Sprint("repeats itself from byte ", at)
	}
	s.must(d.WriteAt(f.ino, []byte{b[at] ^ 1<<w.Choose(8)}, int64(at)))
	return fmt.Sprint("has a flipped bit in byte ", at)
}

// twinsOf returns the files that an operator could mistake for f. A frame does not name its
// partition, so another's segment is told from a corrupt one only if it has the same layout.
func (s *specimen) twinsOf(f diskFile) []diskFile {
	return slices.DeleteFunc(filesUnder(s.intact, "data"), func(g diskFile) bool {
		if g.path == f.path || g.kind() != f.kind() {
			return true
		}
		foreignLog := path.Ext(f.path) == ".log" && path.Dir(g.path) != path.Dir(f.path)
		return foreignLog && len(contents(s.intact, g)) != len(contents(s.intact, f))
	})
}

// replace removes a file or directory, and puts a copy of the intact one at from in its place. from
// may be empty.
func (s *specimen) replace(name, from string) {
	d := s.m.Disk()
	for _, f := range slices.Backward(filesUnder(d, name)) {
		s.must(d.Remove(d.Root(), f.path))
	}
	if from == "" {
		return
	}
	for _, f := range filesUnder(s.intact, from) {
		to := name + strings.TrimPrefix(f.path, from)
		if f.dir {
			s.must(errOf(d.Mkdir(d.Root(), to)))
			continue
		}
		ino, err := d.Create(d.Root(), to)
		s.must(err)
		s.must(d.WriteAt(ino, contents(s.intact, f), 0))
	}
}

// readAll leases the messages of every topic, and checks that the damage to victim explains each
// deviation.
func (s *specimen) readAll(eng *engine.Internals, victim string) {
	for _, topic := range specimenTopics {
		own := isUnder(victim, "data/topics/"+topic)
		foreign := !own && strings.HasPrefix(victim, "data/topics/")
		name := path.Base(victim)
		holdsMessages := (own && path.Ext(name) == ".log") ||
			(topic == spilledTopic && isUnder(victim, spillDir))
		holdsAcks := own && (isConsumerState(victim) || strings.HasPrefix(name, ledger.JournalName))

		missing, undone, err := s.read(eng, topic)
		switch {
		case s.refused[topic] && foreign:
			s.fail("INV-37", "spare: %s, and %s is refused: %v", s.damage, topic, err)
		case s.lost[topic] > 0 && !holdsMessages:
			s.fail("INV-37", "spare: %s, and %s has skipped %d messages", s.damage, topic, s.lost[topic])
		case missing > s.lost[topic] && !s.refused[topic]:
			s.fail("INV-37", "spare: %s, and %s has lost %d messages but reported %d",
				s.damage, topic, missing, s.lost[topic])
		case undone > 0 && !holdsAcks:
			s.fail("INV-37", "spare: %s, and %s has delivered %d messages again", s.damage, topic, undone)
		}
	}
}

// read leases a topic's messages. It returns how many unacked ones it did not get, how many it got
// that were acked or leased, and the error with which the topic is refused.
func (s *specimen) read(eng *engine.Internals, topic string) (missing, undone int, err error) {
	open := map[string]bool{}
	for i := range s.sizes {
		payload := string(s.payload(topic, i))
		open[payload] = !s.acked[payload]
		if open[payload] {
			missing++
		}
	}
	// A skip wakes no consumer, so the waits are short.
	for end := s.e.Now().Add(time.Minute); ; {
		request := &private.ConsumeRequest{Topic: topic}
		if missing > s.lost[topic] && !s.refused[topic] && s.e.Now() < end {
			request.Wait = 200 * time.Millisecond
		}
		ds, err := eng.ConsumeBatch(request, engine.MaxConsumeBatch, nil)
		switch empty := errors.Is(err, engine.ErrEmpty); {
		case empty && request.Wait == 0:
			return missing, undone, nil
		case err != nil && !empty:
			s.refused[topic] = true
			return missing, undone, err
		}
		for _, d := range ds {
			switch isOpen, known := open[string(d.Payload)]; {
			case !known:
				s.fail("INV-01", "spare: %s, and %s has delivered %.20q", s.damage, topic, d.Payload)
			case isOpen:
				missing--
			default:
				undone++
			}
			open[string(d.Payload)] = false
		}
	}
}

// isUnder reports whether name is dir or lies below it.
func isUnder(name, dir string) bool { return strings.HasPrefix(name+"/", dir+"/") }
