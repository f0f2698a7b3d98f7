package metastore

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"fmt"
	"iter"
	"slices"

	"narad/internal/treemap"
)

// Record buckets.
const (
	TopicBucket  = "topics"  // key: name. Value: the topic as JSON, without its schemas
	SchemaBucket = "schemas" // key: topic name, 0, big-endian uint32 version. Value: the document
	UserBucket   = "users"   // key: name. Value: the user as JSON, with its password hash
	RemoteBucket = "remotes" // key: name. Value: the remote as JSON, with its sealed password
	MemberBucket = "members" // key: ID. Value: the member as JSON
	EndBucket    = "ends"    // key: topic name. Value: an [End] as JSON
)

// Buckets lists the buckets in load order.
var Buckets = []string{TopicBucket, SchemaBucket, UserBucket, MemberBucket, EndBucket, RemoteBucket}

// Record is one key-value pair of a state, for stores built on a key-value database. A nil Value
// deletes the key.
type Record struct {
	Bucket string
	Key    []byte
	Value  []byte
}

// groupPrefix starts the key of a group's record, which is in MemberBucket, ahead of the members. A
// bucket of its own would change the files of clusters that replicate nothing.
const groupPrefix = "\x00group-"

func groupKey(g *Group) string { return fmt.Sprintf("%s%02d", groupPrefix, g.Number) }

// tombstonePrefix starts the key of a topic tombstone, which is likewise in EndBucket.
const tombstonePrefix = "\x00tombstone-"

func schemaKey(topic string, version int) []byte {
	return binary.BigEndian.AppendUint32(append([]byte(topic), 0), uint32(version))
}

// Records returns the whole state except its sequence, in the order of [Buckets] and by key.
func (s *State) Records() ([]Record, error) {
	records, err := s.Changed(&State{})
	slices.SortStableFunc(records, func(a, b Record) int {
		return slices.Index(Buckets, a.Bucket) - slices.Index(Buckets, b.Bucket)
	})
	return records, err
}

// Changed returns the records that differ between before and s. s is one change ahead of before, or
// before is empty.
func (s *State) Changed(before *State) ([]Record, error) {
	var d difference
	treemap.Diff(before.entries, s.entries, d.topic)
	treemap.Diff(before.users, s.users, d.user)
	compare(before.groups, s.groups, groupKey, d.group)
	compare(before.members, s.members, func(m Member) string { return m.ID }, d.member)
	treemap.Diff(before.tombstones.byID, s.tombstones.byID, d.tombstone)
	compare(before.ends, s.ends, func(e End) string { return e.Topic }, d.end)
	compare(before.remotes, s.remotes, func(r *Remote) string { return r.Name }, d.remote)
	return d.records, d.err
}

// compare calls differs for each key whose element differs between two sorted lists. A missing
// element is passed as the zero value.
func compare[T comparable](was, now []T, key func(T) string, differs func(key string, was, now T)) {
	var none T
	for len(was) > 0 || len(now) > 0 {
		removed := len(now) == 0 || (len(was) > 0 && key(was[0]) < key(now[0]))
		switch {
		case removed:
			differs(key(was[0]), was[0], none)
			was = was[1:]
		case len(was) == 0 || key(now[0]) < key(was[0]): // added
			differs(key(now[0]), none, now[0])
			now = now[1:]
		default:
			// An unchanged entry is shared between states, so comparing pointers is enough.
			if was[0] != now[0] {
				differs(key(now[0]), was[0], now[0])
			}
			was, now = was[1:], now[1:]
		}
	}
}

// difference collects changed records.
type difference struct {
	records []Record
	err     error
}

func (d *difference) put(bucket, key string, v any) {
	value, err := encodeJSON(v)
	d.records = append(d.records, Record{bucket, []byte(key), value})
	d.err = cmp.Or(d.err, err)
}

func (d *difference) remove(bucket string, key []byte) {
	d.records = append(d.records, Record{bucket, key, nil})
}

// topic writes a topic's record. Each schema version has a record of its own, which is written
// once, so that a change to the topic does not rewrite them all.
func (d *difference) topic(name string, was, now *entry) {
	versions := 0
	if was != nil {
		versions = len(was.Schemas)
	}
	if now == nil {
		d.remove(TopicBucket, []byte(name))
		for v := range versions {
			d.remove(SchemaBucket, schemaKey(name, v+1))
		}
		return
	}
	bare := *now
	bare.Schemas = nil
	d.put(TopicBucket, name, bare)
	for _, s := range now.Schemas[versions:] {
		d.records = append(d.records, Record{SchemaBucket, schemaKey(name, s.Version), s.Document})
	}
}

func (d *difference) user(name string, _, now *userRecord) {
	if now == nil {
		d.remove(UserBucket, []byte(name))
		return
	}
	d.put(UserBucket, name, now)
}

// group writes a group's record. Groups are never deleted.
func (d *difference) group(key string, _, now *Group) { d.put(MemberBucket, key, now) }

// member writes a member record. Members are never deleted.
func (d *difference) member(id string, _, now Member) { d.put(MemberBucket, id, now) }

func (d *difference) tombstone(id string, _, now topicTombstone) {
	if now == (topicTombstone{}) {
		d.remove(EndBucket, []byte(tombstonePrefix+id))
		return
	}
	d.put(EndBucket, tombstonePrefix+id, now)
}

func (d *difference) end(topic string, _, now End) {
	if now == (End{}) {
		d.remove(EndBucket, []byte(topic))
		return
	}
	d.put(EndBucket, topic, now)
}

func (d *difference) remote(name string, _, now *Remote) {
	if now == nil {
		d.remove(RemoteBucket, []byte(name))
		return
	}
	d.put(RemoteBucket, name, now)
}

// LoadState builds the state with the given sequence from records, which must be in the order of
// [State.Records]. It does not retain their memory.
func LoadState(sequence uint64, records iter.Seq[Record]) (*State, error) {
	var p stored
	for r := range records {
		if err := p.load(r); err != nil {
			return nil, fmt.Errorf("record %q of %s: %w", r.Key, r.Bucket, err)
		}
	}
	return p.state(sequence)
}

// load adds one record to a state that is being built.
func (p *stored) load(r Record) error {
	switch r.Bucket {
	case TopicBucket:
		e := &entry{}
		if err := decodeStrict(r.Value, e); err != nil {
			return err
		}
		p.Topics = append(p.Topics, e)
		return sameKey(r, e.Name)
	case UserBucket:
		u := &userRecord{}
		if err := decodeStrict(r.Value, u); err != nil {
			return err
		}
		p.Users = append(p.Users, u)
		return sameKey(r, u.Name)
	case MemberBucket:
		if bytes.HasPrefix(r.Key, []byte(groupPrefix)) {
			return p.loadGroup(r)
		}
		var m Member
		if err := decodeStrict(r.Value, &m); err != nil {
			return err
		}
		p.Members = append(p.Members, m)
		return sameKey(r, m.ID)
	case EndBucket:
		if bytes.HasPrefix(r.Key, []byte(tombstonePrefix)) {
			return p.loadTombstone(r)
		}
		var e End
		if err := decodeStrict(r.Value, &e); err != nil {
			return err
		}
		p.Ends = append(p.Ends, e)
		return sameKey(r, e.Topic)
	case RemoteBucket:
		remote := &Remote{}
		p.Remotes = append(p.Remotes, remote)
		if err := decodeStrict(r.Value, remote); err != nil {
			return err
		}
		return sameKey(r, remote.Name)
	case SchemaBucket:
		return p.loadSchema(r)
	}
	return fmt.Errorf("unknown bucket")
}

func (p *stored) loadGroup(r Record) error {
	g := &Group{}
	if err := decodeStrict(r.Value, g); err != nil {
		return err
	}
	p.Groups = append(p.Groups, g)
	return sameKey(r, groupKey(g))
}

func (p *stored) loadTombstone(r Record) error {
	var t topicTombstone
	if err := decodeStrict(r.Value, &t); err != nil {
		return err
	}
	p.Tombstones = append(p.Tombstones, t)
	return sameKey(r, tombstonePrefix+string(t.ID))
}

func sameKey(r Record, name string) error {
	if string(r.Key) != name {
		return fmt.Errorf("its value is for %q", name)
	}
	return nil
}

func (p *stored) loadSchema(r Record) error {
	at := len(r.Key) - 5 // the end of the name; see schemaKey
	if at < 0 || r.Key[at] != 0 {
		return fmt.Errorf("the key is not a name and a version")
	}
	i, found := slices.BinarySearchFunc(p.Topics, string(r.Key[:at]), func(e *entry, name string) int {
		return cmp.Compare(e.Name, name)
	})
	if !found {
		return ErrNotFound
	}
	e := p.Topics[i]
	if v := binary.BigEndian.Uint32(r.Key[at+1:]); v != uint32(len(e.Schemas)+1) {
		return fmt.Errorf("version %d, expected %d", v, len(e.Schemas)+1)
	}
	e.appendSchema(append([]byte{}, r.Value...))
	return nil
}
