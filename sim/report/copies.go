package report

import (
	"bytes"
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"narad/engine"
	"narad/internal/record"
	"narad/sim"
	"narad/sim/check"
	"narad/sim/disk"
	"narad/sim/workload"
)

// This file finds the copies of a message by looking at the simulated disks. The engine's events
// would not do: in a failing run, they may be what is wrong.

// place is the position of a record in a partition.
type place struct {
	key    engine.Key
	offset int64
}

// stored is a message in the data of a write.
type stored struct {
	message    int
	node, path string
	from, to   int // the bytes of the write that show it to be there
	place          // zero outside a partition log
	stampMs    int64
	order      int // of the write among all observations
}

var (
	payloadHead  = regexp.MustCompile(`m\d{9} `) // see check.MessageID
	partitionLog = regexp.MustCompile(`^data/topics/([\w.-]+)/[^/]*p(\d{5})[^/]*/.*\.log`)
)

// storedBy returns the messages in a write. It misses one that is split between two writes.
func storedBy(w sim.Write) (list []stored) {
	at := 0
	for log := partitionLog.FindStringSubmatch(w.Path); log != nil; {
		frame, size, err := record.ParseFrame(w.Data[at:])
		if err != nil {
			break
		}
		next := place{engine.Key{Topic: log[1], Partition: int32(number(log[2]))}, frame.Base}
		for _, b := range frame.Records() {
			rec, _ := record.ParseRecord(b) // a malformed one has no payload
			if id, err := check.MessageID(rec.Payload); err == nil {
				list = append(list, stored{
					message: id, node: w.Machine.Name(), path: w.Path,
					from: at, to: at + size, place: next, stampMs: rec.CommittedMs,
				})
			}
			next.offset++
		}
		at += size
	}
	for _, found := range payloadHead.FindAllIndex(w.Data[at:], -1) {
		s := stored{node: w.Machine.Name(), path: w.Path, from: at + found[0], to: at + found[1]}
		s.message, _ = check.MessageID(w.Data[s.from:])
		list = append(list, s)
	}
	return list
}

// copyState says what has become of a copy.
type copyState string

const (
	copyWritten copyState = "not synced"
	copyDurable copyState = "durable"
	copyDamaged copyState = "damaged"
	copyGone    copyState = "gone"
)

// fileCopy is one message in one file.
type fileCopy struct {
	stored
	machine *sim.Machine
	disk    *disk.Disk
	file    disk.Ino
	at      int64
	data    []byte
	state   copyState
}

// inspect returns the copy's present path and state.
func (c *fileCopy) inspect() (string, copyState) {
	d, path := c.machine.Disk(), c.path
	if _, file, err := d.Lookup(d.Root(), path); err != nil || file != c.file {
		path = cmp.Or(pathOf(d, d.Root(), c.file), path) // the file is renamed, replaced or removed
	}
	_, file, err := d.Lookup(d.Root(), path)
	now := make([]byte, len(c.data))
	if err == nil {
		_, err = d.ReadAt(file, now, c.at)
	}
	intact := bytes.Equal(now, c.data)
	switch {
	case err != nil, !intact && (d != c.disk || c.key.Topic == ""):
		return c.path, copyGone
	case !intact:
		return path, copyDamaged
	case c.state != copyDurable && d.AtRisk(path, c.at, c.at+int64(len(now))) != "":
		return path, copyWritten
	}
	return path, copyDurable
}

// pathOf returns the path of a file below dir, or "".
func pathOf(d *disk.Disk, dir, file disk.Ino) string {
	entries, _ := d.List(dir)
	for _, e := range entries {
		ino := disk.Ino(e.ID.Inode)
		if ino == file {
			return e.Name
		}
		if !e.Dir {
			continue
		}
		if below := pathOf(d, ino, file); below != "" {
			return e.Name + "/" + below
		}
	}
	return ""
}

// where names the file of a copy.
func (c *fileCopy) where() string {
	switch {
	case strings.HasPrefix(c.path, "data/groups/"):
		return "the Raft log"
	case strings.HasPrefix(c.path, "data/ingress/produce/"):
		return "the WAL"
	case c.key.Topic != "" && partitionDir.MatchString(c.path):
		return fmt.Sprintf("%v at offset %d", c.key, c.offset)
	}
	return strings.TrimPrefix(c.path, "data/")
}

// copyWatcher watches the copies of a few messages during a run.
type copyWatcher struct {
	messages []int
	copies   []*fileCopy // those that are not gone
	entries  []Entry
	now      Entry          // the time and order of the latest observation
	at202    map[int]string // the copies of a message, by the order of the response to its produce
	atEnd    []string
}

// follow runs the case again, now that it is known which messages matter.
func (r *Recording) follow(messages []int) *copyWatcher {
	if r.followed == nil || !slices.Equal(r.followed.messages, messages) {
		r.followed = &copyWatcher{messages: messages, at202: map[int]string{}}
		if len(messages) > 0 {
			observe(r.Case, r.options, r.followed)
		}
	}
	return r.followed
}

func (f *copyWatcher) wrote(w sim.Write, s stored) {
	at := w.Offset + int64(s.from)
	known := func(c *fileCopy) bool {
		return c.machine == w.Machine && c.file == w.File && c.at == at && c.message == s.message
	}
	if !slices.Contains(f.messages, s.message) || slices.ContainsFunc(f.copies, known) {
		return
	}
	c := &fileCopy{s, w.Machine, w.Machine.Disk(), w.File, at, bytes.Clone(w.Data[s.from:s.to]), copyWritten}
	c.path, _ = c.inspect()
	f.copies = append(f.copies, c)
	text := "is written to " + c.where()
	if c.key.Topic != "" {
		text += ", stamped " + workload.Stamp(time.UnixMilli(c.stampMs))
	}
	f.add(c, text)
}

const anyNode = ""

// look notes what has changed on a node's disk.
func (f *copyWatcher) look(node string) {
	for _, c := range f.copies {
		if node != anyNode && node != c.node {
			continue
		}
		path, state := c.inspect()
		was := c.where()
		c.path = path
		if c.where() != was {
			f.add(c, "moves from "+was+" to "+c.where())
		}
		switch {
		case state == c.state:
		case state == copyGone:
			f.add(c, "is gone from "+was)
		default:
			f.add(c, fmt.Sprintf("is %s in %s", state, c.where()))
		}
		c.state = state
	}
	f.copies = slices.DeleteFunc(f.copies, func(c *fileCopy) bool { return c.state == copyGone })
}

func (f *copyWatcher) add(c *fileCopy, text string) {
	e := f.now
	e.Who, e.Kind, e.Text = c.node, "disk", fmt.Sprintf("message %d %s", c.message, text)
	e.core, e.rank = true, own
	f.entries = append(f.entries, e)
}

// describe lists the present copies of a message.
func (f *copyWatcher) describe(message int) string {
	var list []string
	for _, c := range f.copies {
		if c.message == message {
			list = append(list, fmt.Sprintf("%s in %s (%s)", c.node, c.where(), c.state))
		}
	}
	slices.Sort(list)
	return cmp.Or(strings.Join(list, ", "), "none on any disk")
}

func (f *copyWatcher) end() {
	f.look(anyNode)
	for _, m := range f.messages {
		f.atEnd = append(f.atEnd, fmt.Sprintf("copies of message %d at the end: %s", m, f.describe(m)))
	}
}
