package group

import (
	"slices"

	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"narad/cluster/transport/wire"
	"narad/env"
)

// This file has the formats of the WAL's records and of the frames between nodes. Everything is
// encoded with wire.Codec, except that the library requires a configuration change to be a
// protobuf. A change to these formats needs a new metastore level (see metastore.Level), so that it
// is used only once every member understands it.

const (
	maxReplicas = 64      // in a decoded configuration
	maxEntries  = 1 << 20 // in a decoded message
)

// config is a group's membership. Each configuration change carries the whole resulting config,
// with the members' names, so that a replica can find its peers even if its placement is out of
// date.
type config struct {
	Version          uint64 // of the placement that the last change followed
	Voters, Learners []Replica
	// Confirmed is set if the last change left the membership as it was. Such a change only proves
	// that the one before it is committed; see [raftLog.knownCommit].
	Confirmed bool
}

func (m *config) Fields(c *wire.Codec) {
	var seen []Replica
	replica := func(c *wire.Codec, r *Replica) {
		wire.String(c, &r.Member)
		wire.Int(c, &r.ID)
		c.Check(validID(r.ID) && !hasID(seen, r.ID))
		seen = append(seen, *r)
	}
	wire.Int(c, &m.Version)
	wire.List(c, &m.Voters, maxReplicas, replica)
	wire.List(c, &m.Learners, maxReplicas, replica)
	wire.Bool(c, &m.Confirmed)
	c.Check(len(m.Voters) > 0 || len(m.Learners) == 0)
}

// validID excludes 0 and the high numbers that the library reserves.
func validID(id uint64) bool { return id > 0 && id < 1<<63 }

func (m *config) all() []Replica { return slices.Concat(m.Voters, m.Learners) }

func (m *config) confState() *pb.ConfState {
	s := &pb.ConfState{}
	for _, r := range m.Voters {
		s.Voters = append(s.Voters, r.ID)
	}
	for _, r := range m.Learners {
		s.Learners = append(s.Learners, r.ID)
	}
	return pb.EnsureConfState(s)
}

// decodeChange decodes a configuration change and the configuration that results from it.
func decodeChange(data []byte) (change *pb.ConfChangeV2, result config, err error) {
	change = &pb.ConfChangeV2{}
	if err = proto.Unmarshal(data, change); err == nil {
		err = wire.Decode(change.GetContext(), &result)
	}
	return change, result, err
}

func isChange(e *pb.Entry) bool { return e.GetType() == pb.EntryConfChangeV2 }

// position is a place in a log, and the configuration there. It is all that a snapshot holds.
type position struct {
	Index, Term uint64
	Config      config
}

func (m *position) Fields(c *wire.Codec) {
	counter(c, &m.Index)
	counter(c, &m.Term)
	m.Config.Fields(c)
	c.Check((m.Index == 0) == (len(m.Config.Voters) == 0))
}

// counter encodes or decodes an index or a term, which never comes close to overflowing.
func counter(c *wire.Codec, v *uint64) {
	wire.Int(c, v)
	c.Check(*v < 1<<62)
}

// after returns the position of the last of entries, which follow m.
func (m position) after(entries []*pb.Entry) position {
	for _, e := range entries {
		m.Index, m.Term = e.GetIndex(), e.GetTerm()
		if isChange(e) {
			_, m.Config, _ = decodeChange(e.Data) // entryFields has checked it
		}
	}
	return m
}

func (m position) snapshot() *pb.Snapshot {
	return &pb.Snapshot{
		Data: wire.Append(nil, &m),
		Metadata: &pb.SnapshotMetadata{
			Index: new(m.Index), Term: new(m.Term), ConfState: m.Config.confState(),
		},
	}
}

// positionOf is the inverse of [position.snapshot]. Every snapshot comes from that method, so
// decoding cannot fail.
func positionOf(s *pb.Snapshot) (p position) {
	_ = wire.Decode(s.GetData(), &p)
	return p
}

// entryFields encodes or decodes an entry. The decoded entry does not alias the input.
func entryFields(c *wire.Codec, e **pb.Entry) {
	index, term, change, data := (*e).GetIndex(), (*e).GetTerm(), isChange(*e), (*e).GetData()
	counter(c, &index)
	counter(c, &term)
	wire.Bool(c, &change)
	wire.Bytes(c, &data)
	if !c.Decoding() {
		return
	}
	c.Check(index > 0)
	*e = &pb.Entry{Index: new(index), Term: new(term), Data: slices.Clone(data)}
	if change {
		(*e).Type = pb.EntryConfChangeV2.Enum()
		_, _, err := decodeChange(data)
		c.Check(err == nil)
	}
}

// state is what a replica stores besides its entries. The commit index is not part of it.
type state struct {
	ID         uint64 // 0 if there is no replica
	Created    uint64 // the placement's Version at the time
	Lineage    uint64 // 0 until the replica has learned it
	Term, Vote uint64
	Base       position // replay starts after it
	NeedsFill  bool
	Witness    []byte // see [StateMachine.Witness]; the record encodes it
}

func (m *state) Fields(c *wire.Codec) {
	wire.Int(c, &m.ID)
	c.Check(m.ID == 0 || validID(m.ID))
	wire.Int(c, &m.Created)
	wire.Int(c, &m.Lineage)
	counter(c, &m.Term)
	wire.Int(c, &m.Vote)
	m.Base.Fields(c)
	wire.Bool(c, &m.NeedsFill)
}

type recordKind uint8

const (
	recordEntry recordKind = iota + 1 // an entry; see replay.addEntry
	recordState                       // replaces the state
	recordReset                       // replaces the state and drops all entries

	withWitness recordKind = 1 << 4 // a flag in the kind: a witness follows the state
)

// record is the payload of a WAL record.
type record struct {
	Kind  recordKind
	Group int
	Entry *pb.Entry
	State state
}

func (m *record) Fields(c *wire.Codec) {
	kind := m.Kind
	if len(m.State.Witness) > 0 {
		kind |= withWitness
	}
	wire.Int(c, &kind)
	m.Kind = kind &^ withWitness
	groupField(c, &m.Group)
	switch kind {
	case recordEntry:
		entryFields(c, &m.Entry)
	case recordState, recordReset:
		m.State.Fields(c)
	case recordState | withWitness, recordReset | withWitness:
		m.State.Fields(c)
		witness := m.State.Witness
		wire.Bytes(c, &witness)
		if c.Decoding() {
			m.State.Witness = slices.Clone(witness)
		}
	default:
		c.Check(false)
	}
}

// KeepsVote reports whether a record of the WAL prevents a replica from voting a second time in the
// term of a [Voted] event. It does if it has that vote, or a later term. The simulator uses this to
// check G2.
func KeepsVote(payload []byte, v Event) bool {
	var r record
	if wire.Decode(payload, &r) != nil || r.Group != v.Group || r.State.ID != v.Voter {
		return false
	}
	return r.State.Term > v.Term || r.State.Term == v.Term && r.State.Vote == v.Candidate
}

func groupField(c *wire.Codec, group *int) {
	wire.Int(c, group)
	c.Check(*group >= 0 && *group < Count)
}

// frame is the body of a one-way message between two nodes: the sender's wall clock, followed by
// items up to the end. A sender encodes a frame without items, and then appends each item as it
// arises.
type frame struct {
	Wall  env.Wall
	Items []item
}

func (m *frame) Fields(c *wire.Codec) {
	wire.Int(c, &m.Wall)
	for i := 0; c.More(i < len(m.Items)); i++ {
		if c.Decoding() {
			m.Items = append(m.Items, item{})
		}
		m.Items[i].Fields(c)
	}
}

type itemKind uint8

const (
	itemRaft     itemKind = iota + 1 // Lineage, Reluctant, Full, Message
	itemAnnounce                     // Lineage, Term: the sender is serving as the leader
	itemForward                      // Number, Data: a proposal
	itemResult                       // Number, Outcome; for outcomeRejected also Status, Data
)

// outcome is what became of a forwarded proposal.
type outcome uint8

const (
	outcomeCommitted outcome = iota + 1
	outcomeRetry             // it is in no log
	outcomeRejected          // by Sequence
	outcomeUnknown
)

// item is one part of a frame. Its kind determines which fields it has.
type item struct {
	Kind          itemKind
	Group         int
	Lineage, Term uint64
	Reluctant     bool // the sender should not be made the leader
	Full          bool // it would refuse proposals for lack of space
	Message       *pb.Message
	Number        uint64
	Outcome       outcome
	Status        wire.Status
	Data          []byte
}

func (m *item) Fields(c *wire.Codec) {
	wire.Int(c, &m.Kind)
	groupField(c, &m.Group)
	switch m.Kind {
	case itemRaft:
		wire.Int(c, &m.Lineage)
		wire.Bool(c, &m.Reluctant)
		wire.Bool(c, &m.Full)
		messageFields(c, &m.Message)
	case itemAnnounce:
		wire.Int(c, &m.Lineage)
		counter(c, &m.Term)
	case itemForward:
		wire.Int(c, &m.Number)
		wire.Bytes(c, &m.Data)
		c.Check(len(m.Data) <= MaxEntry)
	case itemResult:
		wire.Int(c, &m.Number)
		wire.Int(c, &m.Outcome)
		c.Check(m.Outcome >= outcomeCommitted && m.Outcome <= outcomeUnknown)
		if m.Outcome == outcomeRejected {
			wire.Int(c, &m.Status)
			wire.Bytes(c, &m.Data)
		}
	default:
		c.Check(false)
	}
}

// peerMessages are the types of message that replicas send each other.
var peerMessages = []pb.MessageType{
	pb.MsgApp, pb.MsgAppResp, pb.MsgHeartbeat, pb.MsgHeartbeatResp, pb.MsgSnap, pb.MsgTimeoutNow,
	pb.MsgVote, pb.MsgVoteResp, pb.MsgPreVote, pb.MsgPreVoteResp,
}

// messageFields encodes or decodes a Raft message. The decoded message does not alias the input.
func messageFields(c *wire.Codec, p **pb.Message) {
	m := *p
	kind, from, to := m.GetType(), m.GetFrom(), m.GetTo()
	term, logTerm, index, commit := m.GetTerm(), m.GetLogTerm(), m.GetIndex(), m.GetCommit()
	reject, hint, context, entries := m.GetReject(), m.GetRejectHint(), m.GetContext(), m.GetEntries()
	wire.Int(c, &kind)
	wire.Int(c, &from)
	wire.Int(c, &to)
	counter(c, &term)
	counter(c, &logTerm)
	counter(c, &index)
	counter(c, &commit)
	wire.Bool(c, &reject)
	counter(c, &hint)
	wire.Bytes(c, &context)
	wire.List(c, &entries, maxEntries, entryFields)
	var at position
	if kind == pb.MsgSnap {
		at = positionOf(m.GetSnapshot())
		at.Fields(c)
	}
	if !c.Decoding() {
		return
	}

	// The library would treat a message without a term as a local one, so a peer must not send any.
	c.Check(slices.Contains(peerMessages, kind) && term > 0)
	c.Check(validID(from) && validID(to) && from != to)
	for i, e := range entries { // order-free: a slice
		c.Check(e.GetIndex() == index+1+uint64(i))
	}
	// Heartbeats are most of what an idle node does, so the numbers share one allocation.
	v := &struct{ from, to, term, logTerm, index, commit, hint uint64 }{
		from, to, term, logTerm, index, commit, hint,
	}
	*p = &pb.Message{
		Type: new(kind), From: &v.from, To: &v.to,
		Term: &v.term, LogTerm: &v.logTerm, Index: &v.index, Commit: &v.commit,
		Reject: new(reject), RejectHint: &v.hint, Context: slices.Clone(context), Entries: entries,
	}
	if kind == pb.MsgSnap {
		(*p).Snapshot = at.snapshot()
	}
}

// fetchRequest is the body of wire.OpGroupFetch.
type fetchRequest struct {
	Group       int
	Lineage, ID uint64 // of the source
	Applied     uint64 // what the source must have applied
	Data        []byte
}

func (m *fetchRequest) Fields(c *wire.Codec) {
	groupField(c, &m.Group)
	wire.Int(c, &m.Lineage)
	wire.Int(c, &m.ID)
	counter(c, &m.Applied)
	wire.Bytes(c, &m.Data)
}
