//go:build integration

package systemtest

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"narad/client"
	"narad/cluster/metaraft"
	"narad/engine/age"
	"narad/internal/record"
	"narad/sim/history"
)

// perform waits for a step's time and performs it.
func (r *run) perform(s step) {
	if s.Aim == atSource || s.Aim == atTarget {
		s.ends = r.awaitMove(s)
	} else {
		time.Sleep(s.At)
	}
	if s.Aim == atLeader { // while it is replicating the clients' changes
		time.Sleep(beat - r.now()%beat + rand.N(20*time.Millisecond+4*r.plan.Latency))
	}
	all := slices.Concat(kinds, appKinds, []kind{freezing, lateMount})
	k := all[slices.IndexFunc(all, func(k kind) bool { return k.name == s.Kind })]
	if k.scope == operator {
		defer r.operating.hold()()
		defer r.awaitThreeCopies()
		s.For = min(s.For, 12*time.Second) // so that the actions behind it still meet faults
	}
	if !r.gaveUp.Load() {
		k.do(r, s)
	}
}

// awaitMove returns the ends of a move, or nothing if none begins in time. Each step polls at its
// own interval, so that steps hit different phases.
func (r *run) awaitMove(s step) [2]string {
	for r.now() < r.loaded+s.At+faultPeriod/2 {
		time.Sleep(time.Duration(1+s.Variant) * 5 * time.Millisecond)
		n := r.any().broker.Load()
		if n == nil {
			continue
		}
		if moves := n.Moves(); len(moves) > 0 {
			m := moves[s.Node%len(moves)]
			if s.Aim == atSource {
				return [2]string{m.From.ID, m.To.ID}
			}
			return [2]string{m.To.ID, m.From.ID}
		}
	}
	return [2]string{}
}

func (r *run) victim(s step) *machine {
	all := r.latest()
	for _, p := range all {
		if p.name == s.ends[0] || s.Aim == atLeader && p.leads() {
			return p.machine
		}
	}
	return all[s.Node%len(all)].machine
}

// eachVictim applies a fault to one machine, or in one variant out of five to all at once.
func (r *run) eachVictim(s step, do func(*machine)) {
	if s.Variant%5 != 0 {
		do(r.victim(s))
		return
	}
	var all sync.WaitGroup
	for _, p := range r.latest() {
		all.Go(func() { do(p.machine) })
	}
	all.Wait()
}

// bounce ends a node, calls between and starts the node again.
func (r *run) bounce(m *machine, end func(*machine), between func()) {
	defer m.control.hold()()
	if slices.Contains(r.members(), m) {
		end(m)
		between()
		r.start(m)
	}
}

func (r *run) sigkill(m *machine)  { r.kill(m, false) }
func (r *run) powerOff(m *machine) { r.kill(m, true) }

// anyEnd returns one of the ways to end a node.
func (r *run) anyEnd(s step) func(*machine) {
	return []func(*machine){r.terminate, r.sigkill, r.powerOff}[s.Variant%3]
}

func (r *run) outage(s step, end func(*machine)) {
	r.eachVictim(s, func(m *machine) {
		r.bounce(m, end, func() {
			if r.plan.has("clock-rot") {
				r.rotClock(m)
			}
			time.Sleep(s.For)
		})
	})
}

// rotClock flips a bit in a stopped node's clock file. That excuses nothing: the node must start,
// keep its messages and replace the file.
func (r *run) rotClock(m *machine) {
	d := r.volumeOf(m).disk
	if info, ino, err := d.Lookup(d.Root(), "data/"+age.MarkName); err == nil && info.Size > 0 {
		r.note("%s: a bit of the clock file flips", m.name)
		d.FlipBit(ino, rand.Int64N(info.Size*8))
	}
}

func (r *run) crash(s step)     { r.outage(s, r.sigkill) }
func (r *run) powerLoss(s step) { r.outage(s, r.powerOff) }
func (r *run) restart(s step)   { r.outage(s, r.terminate) }

func (r *run) skewClock(s step) {
	m, by := r.victim(s), int64(s.Variant-30)*int64(3*time.Minute)
	r.note("%s: the clock jumps by %v", m.name, time.Duration(by))
	// The fault names no node, because it excuses nothing that a node's faults do.
	f := r.begin("clock-skew", &machine{})
	defer r.end(f)
	r.mu.Lock()
	f.skewed, f.By = m.name, time.Duration(by)
	r.mu.Unlock()
	m.skew.Add(by)
	time.Sleep(s.For)
	m.skew.Add(-by)
}

// fillDisk leaves less than the floor free, or nothing.
func (r *run) fillDisk(s step) {
	r.eachVictim(s, func(m *machine) {
		defer m.diskBusy.hold()()
		defer r.end(r.begin("full-disk", m))
		resize := func(bytes int64) {
			r.mu.Lock()
			defer r.mu.Unlock()
			m.capacity = bytes
			m.volume.disk.SetCapacity(bytes)
		}
		resize(r.volumeOf(m).disk.Used() + 1 + floor*int64(s.Variant%8)/8)
		time.Sleep(s.For)
		resize(capacity)
		time.Sleep(2 * time.Second) // free space is measured once a second
	})
}

func (r *run) hangDisk(s step) {
	m := r.victim(s)
	defer m.diskBusy.hold()()
	defer r.end(r.begin("hung-disk", m))
	m.hung.Store(true)
	time.Sleep(s.For)
	m.hung.Store(false)
	time.Sleep(2 * time.Second) // for the watchdog to notice
}

// failDisk makes some writes fail. A failed ingress WAL needs a restart.
func (r *run) failDisk(s step) {
	m := r.victim(s)
	release := m.diskBusy.hold()
	defer r.end(r.begin("disk-errors", m))
	m.failing.Store(true)
	time.Sleep(min(s.For, 20*time.Second))
	m.failing.Store(false)
	release()
	r.bounce(m, r.terminate, func() {})
}

// rotMessages flips a bit in a partition log. The damage stays for the rest of the run.
func (r *run) rotMessages(s step) {
	m := r.victim(s)
	d := r.volumeOf(m).disk
	for _, f := range shuffled(filesOf(d)) {
		var topic, index int
		_, err := fmt.Sscanf(f.path, "data/topics/torture-%d/p%05d/", &topic, &index)
		if err != nil || !strings.HasSuffix(f.path, ".log") || len(f.data) == 0 {
			continue
		}
		at := history.Partition{Topic: fmt.Sprint("torture-", topic), Index: index}
		if r.replicated(at.Topic) && r.rottedIn(f.path) != "" { // with a wipe, that could destroy all three copies
			continue
		}
		bit := rand.Int64N(int64(len(f.data)) * 8)
		if s.Variant%3 == 0 { // the last frame, where damage resembles a torn write
			bit = int64(len(f.data))*8 - 1 - bit%256
		}
		r.note("%s: bit %d of %s flips", m.name, bit, f.path)
		d.FlipBit(f.ino, bit)
		f.data = frameAt(f.data, int(bit/8))
		r.destroy("bit-rot", []file{f})
		r.mu.Lock()
		defer r.mu.Unlock()
		r.faults = append(r.faults, &fault{
			Cause: "bit-rot", From: r.now(), To: forever, Partitions: []history.Partition{at},
		})
		return
	}
}

// frameAt returns the frame that holds a byte of a log, which is all that damage to the byte may
// cost (LOG-12). It returns nil if that frame is already damaged, or is still being written.
func frameAt(log []byte, offset int) []byte {
	for at := 0; at <= offset; {
		switch _, size, err := record.ParseFrame(log[at:]); {
		case err != nil:
			at++
		case offset < at+size:
			return log[at : at+size]
		default:
			at += size
		}
	}
	return nil
}

// rottedIn returns "bit-rot" if a path belongs to a copy of a partition with a flipped bit, or "".
func (r *run) rottedIn(path string) string {
	holdsPath := func(at history.Partition) bool {
		return strings.Contains(path, "topics/"+at.Topic) && strings.Contains(path, fmt.Sprintf("/p%05d", at.Index))
	}
	for _, f := range r.during(0, forever) {
		if f.Cause == "bit-rot" && slices.ContainsFunc(f.Partitions, holdsPath) {
			return f.Cause
		}
	}
	return ""
}

// checkFinding checks that a scrub reports only a partition in which a bit has flipped. Only such a
// report makes it start a fill.
func (r *run) checkFinding(p *process, line slog.Record) {
	attrs := map[string]string{}
	line.Attrs(func(a slog.Attr) bool { attrs[a.Key] = a.Value.String(); return true })
	path := fmt.Sprintf("topics/%s/p%05d", attrs["topic"], must(strconv.Atoi(attrs["partition"])))
	if !r.waive("a scrub found damage", r.rottedIn(path)) {
		r.broken(truthful, "a scrub on %s reports damage in %s, but there is none: %s", p.name, path, attrs["detail"])
	}
}

// acceptLoss follows "Repair a node" in docs/operations/recovery.md. Only bit rot in that partition's
// last frame may make it necessary.
func (r *run) acceptLoss(p *process, at history.Partition) {
	dir := fmt.Sprintf("topics/%s/p%05d", at.Topic, at.Index)
	if r.rottedIn(dir) == "" || r.replicated(at.Topic) {
		r.violation("%s refuses %v, whose files were not damaged or have other copies", p.name, at)
		return
	}
	defer p.control.hold()()
	if p.ending.Load() || p.process.Load() != p { // its successor will report the partition again
		return
	}
	r.waive("partition refused", "bit-rot")
	r.terminate(p.machine)
	d := r.volumeOf(p.machine).disk
	for _, name := range []string{dir + "/bounds", "clean"} {
		r.note("%s: remove %s: %v", p.name, name, d.Remove(d.Root(), "data/"+name))
	}
	r.start(p.machine)
}

func shuffled[T any](s []T) []T {
	rand.Shuffle(len(s), func(i, j int) { s[i], s[j] = s[j], s[i] })
	return s
}

// isolate cuts a node off from all others, including those that join later. Clients still reach it.
func (r *run) isolate(s step) {
	m := r.victim(s)
	defer r.end(r.begin("isolate", m))
	for other := 'a'; other <= 'z'; other++ {
		if string(other) != m.name {
			r.net.cut(m.name, string(other), 1)
			defer r.net.cut(m.name, string(other), -1)
		}
	}
	healed := r.now() + s.For
	r.processes.Go(func() { r.checkIsolated(m, healed) })
	time.Sleep(s.For)
}

func (r *run) cutLink(s step) {
	a := r.victim(s)
	others := slices.DeleteFunc(r.members(), func(m *machine) bool { return m == a })
	b := others[s.Variant%len(others)]
	if i := slices.IndexFunc(others, func(m *machine) bool { return m.name == s.ends[1] }); i >= 0 {
		b = others[i]
	}
	for _, ends := range [][2]*machine{{a, b}, {b, a}} {
		f := r.begin("cut-link", ends[0])
		defer r.end(f)
		r.mu.Lock()
		f.peer = ends[1].name
		r.mu.Unlock()
	}
	r.net.cut(a.name, b.name, 1)
	defer r.net.cut(a.name, b.name, -1)
	time.Sleep(s.For)
}

func (r *run) abortMoves(s step) {
	for until := r.now() + s.For; r.now() < until; time.Sleep(700 * time.Millisecond) {
		if moves, _ := r.any().moves(); len(moves) > 0 {
			m := moves[s.Variant%len(moves)]
			err := r.any().admin("POST", fmt.Sprintf("moves/%s/%d/abort", m.Topic, m.Partition), nil)
			r.note("abort the move of %s/%d: %v", m.Topic, m.Partition, err)
		}
	}
}

// awaitMember waits until a node is ready, as docs/operations/recovery.md requires after replacing a volume.
func (r *run) awaitMember(m *machine) bool {
	return r.await(m.name+" to become ready", healTimeout, func() error { return m.process.Load().ready() })
}

// replaceVolume gives a node the volume that next returns, and discards the old one.
func (r *run) replaceVolume(m *machine, s step, next func(old volume) volume) (old volume) {
	var f *fault
	r.bounce(m, r.anyEnd(s), func() {
		f, old = r.begin(s.Kind, m), r.volumeOf(m)
		if v := next(old); v != old {
			r.destroy(s.Kind, filesOf(old.disk))
			r.mount(m, v)
		}
		time.Sleep(s.For / 2)
	})
	r.awaitMember(m)
	r.end(f)
	return old
}

func (r *run) wipe(s step) {
	r.replaceVolume(r.victim(s), s, func(volume) volume { return r.newVolume() })
}

// mountLate runs a node on an empty directory for a while, and then on its own again. That excuses
// no more than any other outage of the node, so a message that the directory took would be missed.
func (r *run) mountLate(s step) {
	m := r.victim(s)
	r.bounce(m, r.anyEnd(s), func() {
		peer := r.other(m).broker.Load()
		if peer == nil || !peer.State().MayHoldOnlyCopy(m.name) {
			return
		}
		r.note("%s starts without its disk", m.name)
		bare := r.newMachine(m.name)
		r.mu.Lock()
		bare.ip, bare.unmounted = m.ip, true
		r.mu.Unlock()
		p := r.launch(bare)
		for until := r.now() + s.For; r.now() < until; time.Sleep(500 * time.Millisecond) {
			if p.ready() == nil {
				r.violation("%s is ready without its disk", m.name)
				break
			}
		}
		p.stop()
		<-p.exited
	})
	r.awaitMember(m)
}

// restore takes a snapshot of a running node's volume, and later goes back to it.
func (r *run) restore(s step) {
	m := r.victim(s)
	backup := r.copyOf(r.volumeOf(m))
	backup.disk.PowerLoss(chance{})
	time.Sleep(s.For / 2)
	r.replaceVolume(m, s, func(volume) volume {
		check(metaraft.MarkRestored(backup.dir))
		return backup
	})
}

// rotMetadata flips a bit in the metastore of a stopped node. The node must either start with
// correct metadata, or refuse to and work after "narad cluster restored".
func (r *run) rotMetadata(s step) {
	m := r.victim(s)
	defer r.end(r.begin("raft-rot", m))
	r.bounce(m, r.anyEnd(s), func() {
		v := r.volumeOf(m)
		path := shuffled(slices.DeleteFunc(realFiles(v), func(p string) bool { return !strings.HasSuffix(p, ".db") }))[0]
		data := must(os.ReadFile(path))
		at := rand.IntN(len(data))
		for tries := 0; data[at] == 0 && tries < 100; tries++ { // most of the file is unused
			at = rand.IntN(len(data))
		}
		data[at] ^= 1 << rand.IntN(8)
		check(os.WriteFile(path, data, 0o600))
		_, _, _, err := metaraft.Read(v.dir)
		r.note("%s: byte %d of %s changes: %v", m.name, at, path, err)
		if err != nil {
			defer r.end(r.begin("restored", m))
			check(metaraft.MarkRestored(v.dir))
		}
	})
	r.awaitMember(m)
}

// resurrect wipes a node, and then starts its old volume at another address.
func (r *run) resurrect(s step) {
	m := r.victim(s)
	r.expectFenced(m, r.replaceVolume(m, s, func(volume) volume { return r.newVolume() }), "a replaced volume")
}

// clone starts a copy of a running node's volume at another address.
func (r *run) clone(s step) {
	m := r.victim(s)
	// A copy may take over from a node that is down, so the node must stay up. Until it is ready,
	// though, another step may have to restart it.
	r.await(m.name+" to become ready", healTimeout, func() error {
		defer m.control.hold()()
		err := m.process.Load().ready()
		if err == nil {
			r.expectFenced(m, r.copyOf(r.volumeOf(m)), "a copy of a running volume")
		}
		return err
	})
}

// fenceTime covers a startup that waits for a silent predecessor.
const fenceTime = 65 * time.Second

// expectFenced runs a volume under m's name, and checks that it exits without becoming ready.
func (r *run) expectFenced(m *machine, v volume, what string) {
	r.note("%s: %s starts", m.name, what)
	twin := r.newMachine(m.name)
	twin.volume = v
	p := r.launch(twin)
	var running streak
	r.await(what+" to be fenced", healTimeout, func() error {
		select {
		case <-p.exited:
			return nil
		default:
		}
		if p.ready() == nil {
			r.violation("%s of %s is ready", what, m.name)
			p.stop()
		} else if running.exceeds(fenceTime, r.now(), r.cause("", r.now(), outages) == "") {
			r.violation("%s of %s has run for %v in a healthy cluster", what, m.name, fenceTime)
			p.stop()
		}
		return errors.New("it is running")
	})
	p.stop()
	if <-p.exited; !errors.Is(p.err, metaraft.ErrFenced) && !mentions(p.err, metaraft.ErrFenced.Error()) {
		r.violation("%s of %s was not fenced: %v", what, m.name, p.err)
	}
}

func (r *run) readdress(s step) {
	m := r.victim(s)
	defer r.end(r.begin("new-address", m))
	r.bounce(m, r.anyEnd(s), func() {
		time.Sleep(s.For / 2)
		r.mu.Lock()
		defer r.mu.Unlock()
		m.ip = r.newIP()
	})
	r.awaitMember(m)
}

// recoverCluster follows "A lost majority" in docs/operations/recovery.md. One node goes down before the
// others, so its metadata may be behind. Each of the others then loses its volume, or returns late.
func (r *run) recoverCluster(s step) {
	all := r.members()
	for i, f := range r.loseMajority(all, s) {
		r.awaitMember(all[i])
		defer r.end(f)
	}
}

func (r *run) loseMajority(all []*machine, s step) (faults []*fault) {
	first := r.victim(s)
	for _, m := range all {
		defer m.control.hold()()
	}
	r.anyEnd(s)(first)
	time.Sleep(s.For)
	for _, m := range all {
		if m != first {
			r.powerOff(m)
		}
		faults = append(faults, r.begin("recover", m))
	}
	r.era.Add(1)
	time.Sleep(time.Second)
	summary, err := metaraft.Recover(r.volumeOf(first).dir)
	r.note("%s is recovered at version %d: %v", first.name, summary.Version, err)
	if err != nil {
		r.violation("cannot recover %s: %v", first.name, err)
	}
	var kept []file
	mayLose := len(all)
	switch { // at most one bad copy, so that no replicated message may be lost
	case r.plan.enables("replicas,bit-rot"):
		mayLose = 0
	case r.plan.has("replicas"):
		mayLose = 1
	}
	for i, m := range all {
		v := r.volumeOf(m)
		if m != first && s.Variant>>i&3 == 0 && mayLose > 0 {
			mayLose--
			r.destroy("recover", filesOf(v.disk))
			r.mount(m, r.newVolume())
			continue
		}
		if kept = append(kept, filesOf(v.disk)...); m != first {
			check(metaraft.MarkRestored(v.dir))
		}
	}
	r.noteSurvivors(kept)
	r.start(first)
	for _, m := range all {
		if m != first {
			time.Sleep(rand.N(s.For / 2))
			r.start(m)
		}
	}
	return faults
}

// join adds a node, which starts moves. In most variants the link between the ends of one then
// fails for long enough to leave it stuck.
func (r *run) join(s step) {
	m := r.addMachine()
	defer r.end(r.begin("join", m))
	r.start(m)
	if s.Variant%3 > 0 {
		cut := step{At: r.now() - r.loaded, For: silentFor + 15*time.Second, Aim: atTarget, Node: s.Node}
		if cut.ends = r.awaitMove(cut); cut.ends[0] != "" {
			r.cutLink(cut)
		}
	}
	r.awaitMember(m)
}

// leaver returns a node to remove, after adding one if three voters would not remain.
func (r *run) leaver(s step) *machine {
	if len(r.members()) < 4 {
		r.join(s)
	}
	return r.victim(s)
}

// retire takes a node that has left the cluster out of service. Its volume is not used again.
func (r *run) retire(m *machine) {
	defer m.control.hold()()
	r.mu.Lock()
	r.machines = slices.DeleteFunc(slices.Clone(r.machines), func(o *machine) bool { return o == m })
	r.mu.Unlock()
	r.publish()
	if !m.process.Load().ending.Load() {
		r.terminate(m)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	m.down.To, r.retired = r.now(), append(r.retired, m)
}

// other returns the process of any member except m.
func (r *run) other(m *machine) *process {
	return shuffled(slices.DeleteFunc(r.latest(), func(p *process) bool { return p.machine == m }))[0]
}

// decommission removes a node. The monitor checks that it says why whenever it makes no progress.
func (r *run) decommission(s step) {
	m := r.leaver(s)
	defer r.end(r.begin("decommission", m))
	path := "members/" + m.name + "/decommission"
	request := func(method string) bool {
		return r.await(method+" "+path, healTimeout, func() error {
			err := r.other(m).admin(method, path, nil)
			if view, _ := r.other(m).member(m.name); err != nil && view.gone {
				return nil
			}
			return err
		})
	}
	r.note("dry run: %v", r.other(m).admin("POST", path+"?dry_run=true", nil))
	if !request("POST") {
		return
	}
	if s.Variant%4 == 0 { // the operator has second thoughts
		time.Sleep(s.For / 8)
		if !request("DELETE") || !request("POST") {
			return
		}
	}
	if r.await(m.name+" to leave", healTimeout, func() error {
		view, err := r.other(m).member(m.name)
		if view.gone {
			return nil
		}
		return cmp.Or(err, fmt.Errorf("%+v", view))
	}) {
		if r.plan.has("routine") && s.Variant%2 == 1 { // the operator is in no hurry
			time.Sleep(lingerTime)
		}
		r.retire(m)
	}
}

// forget adds a node that dies as soon as it is a member, and then tries to remove it. If it owns a
// partition by then, the request must be refused and the node comes back.
func (r *run) forget(s step) {
	m := r.addMachine()
	defer r.end(r.begin("join", m))
	release := m.control.hold()
	r.start(m)
	for until := r.now() + healTimeout; r.now() < until; time.Sleep(20 * time.Millisecond) {
		if n := m.process.Load().broker.Load(); n != nil {
			if _, found := n.State().Member(m.name); found {
				break
			}
		}
	}
	time.Sleep(time.Duration(s.Variant%4) * s.For / 100)
	r.sigkill(m)
	forgotten := false
	r.await("the verdict on forgetting "+m.name, healTimeout, func() error {
		err := r.other(m).admin("POST", "members/"+m.name+"/forget", nil)
		if forgotten = err == nil || errors.Is(err, client.ErrNotFound); forgotten {
			return nil
		}
		if view, _ := r.other(m).member(m.name); view.Owned > 0 {
			return nil
		}
		return err
	})
	if !forgotten {
		r.start(m)
		release()
		r.awaitMember(m)
		return
	}
	r.end(r.begin("forget", m))
	r.destroy("forget", filesOf(r.volumeOf(m).disk))
	r.mu.Lock()
	r.machines = slices.DeleteFunc(slices.Clone(r.machines), func(o *machine) bool { return o == m })
	r.mu.Unlock()
	release()
	r.retire(m)
}
