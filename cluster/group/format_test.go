package group

import (
	"encoding/hex"
	"flag"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"narad/cluster/transport/wire"
)

var update = flag.Bool("update", false, "write the golden files")

var samplePosition = position{Index: 4, Term: 2, Config: config{
	Version: 7, Voters: []Replica{{Member: "a", ID: 1}, {Member: "b", ID: 2}},
	Learners: []Replica{{Member: "c", ID: 3}},
}}

func entryAt(index, term uint64) *pb.Entry {
	return &pb.Entry{Index: &index, Term: &term, Data: []byte("data")}
}

func changeAt(index, term uint64) *pb.Entry {
	e := entryAt(index, term)
	e.Type = pb.EntryConfChangeV2.Enum()
	e.Data, _ = proto.Marshal(&pb.ConfChangeV2{
		Changes: []*pb.ConfChangeSingle{{Type: pb.ConfChangeAddLearnerNode.Enum(), NodeId: new(uint64(3))}},
		Context: wire.Append(nil, &samplePosition.Config),
	})
	return e
}

func sampleFrame() *frame {
	raftItem := func(kind pb.MessageType, m *pb.Message) item {
		m.Type, m.From, m.To, m.Term = &kind, new(uint64(1)), new(uint64(2)), new(uint64(3))
		return item{Kind: itemRaft, Group: 11, Lineage: 1, Reluctant: true, Message: m}
	}
	return &frame{Wall: 1 << 60, Items: []item{
		raftItem(pb.MsgApp, &pb.Message{
			Index: new(uint64(4)), LogTerm: new(uint64(2)), Commit: new(uint64(4)),
			Entries: []*pb.Entry{entryAt(5, 3), changeAt(6, 3)},
		}),
		raftItem(pb.MsgAppResp, &pb.Message{Reject: new(true), RejectHint: new(uint64(9))}),
		raftItem(pb.MsgVote, &pb.Message{Context: []byte("CampaignTransfer")}),
		raftItem(pb.MsgSnap, &pb.Message{Snapshot: samplePosition.snapshot()}),
		{Kind: itemAnnounce, Group: 1, Lineage: 2, Term: 3},
		{Kind: itemForward, Number: 5, Data: []byte("entry")},
		{Kind: itemResult, Number: 5, Outcome: outcomeCommitted},
		{Kind: itemResult, Number: 6, Outcome: outcomeRejected, Status: wire.Gone, Data: []byte("gone")},
	}}
}

// records is the content of a WAL.
type records []record

func (m *records) Fields(c *wire.Codec) {
	wire.List(c, (*[]record)(m), 1000, func(c *wire.Codec, r *record) { r.Fields(c) })
}

func stateRecord(kind recordKind) record {
	return record{Kind: kind, State: state{
		ID: 1, Created: 5, Lineage: 1, Term: 3, Vote: 2, Base: samplePosition, NeedsFill: true,
	}}
}

func sampleRecords() *records {
	return &records{
		stateRecord(recordReset), {Kind: recordEntry, Entry: entryAt(5, 2)},
		{Kind: recordEntry, Entry: changeAt(6, 3)}, stateRecord(recordState),
	}
}

func TestEncodingIsStable(t *testing.T) {
	for name, pair := range map[string][2]wire.Message{ // order-free: each on its own
		"frame":   {sampleFrame(), &frame{}},
		"records": {sampleRecords(), &records{}},
		"fetch":   {&fetchRequest{1, 2, 3, 4, []byte("request")}, &fetchRequest{}},
	} {
		b, path := wire.Append(nil, pair[0]), filepath.Join("testdata", name+".golden")
		if *update {
			require.NoError(t, os.WriteFile(path, []byte(hex.Dump(b)), 0o644))
		}
		want, err := os.ReadFile(path)
		require.NoError(t, err)
		require.Equal(t, string(want), hex.Dump(b), "older nodes expect these bytes")
		require.NoError(t, wire.Decode(b, pair[1]))
		require.Equal(t, b, wire.Append(nil, pair[1]))
	}
}

func requireRoundTrip(t *testing.T, m, blank wire.Message) {
	b := wire.Append(nil, m)
	require.NoError(t, wire.Decode(b, blank))
	require.Equal(t, b, wire.Append(nil, blank))
}

func TestWitnessIsStoredWithAState(t *testing.T) {
	for _, kind := range []recordKind{recordState, recordReset} {
		r, got := stateRecord(kind), record{}
		r.State.Witness = []byte("witness")
		require.NoError(t, wire.Decode(wire.Append(nil, &r), &got))
		require.Equal(t, r, got)
	}
}

// Raft and the write task share the entries, and only one of them holds the mutex.
func TestEncodingModifiesNothing(t *testing.T) {
	f := sampleFrame()
	m := f.Items[0].Message
	e := m.Entries[0]
	wire.Append(nil, f)
	require.Same(t, m, f.Items[0].Message)
	require.Same(t, e, m.Entries[0])
}

// Each of these would make the node or the Raft library panic, or leave a proposer waiting.
func TestMalformedFrames(t *testing.T) {
	const app, snap, result = 0, 3, 6 // items of the sample
	voters := func(ids ...uint64) *pb.Snapshot {
		at := position{Index: 1, Term: 1}
		for _, id := range ids {
			at.Config.Voters = append(at.Config.Voters, Replica{Member: "a", ID: id})
		}
		return at.snapshot()
	}
	for name, spoil := range map[string]func(items []item){ // order-free: each on its own
		"negative group":  func(items []item) { items[app].Group = -1 },
		"unknown group":   func(items []item) { items[app].Group = Count },
		"no outcome":      func(items []item) { items[result].Outcome = 0 },
		"unknown outcome": func(items []item) { items[result].Outcome = outcomeUnknown + 1 },
		"local type":      func(items []item) { items[app].Message.Type = pb.MsgHup.Enum() },
		"no term":         func(items []item) { items[app].Message.Term = nil },
		"no sender":       func(items []item) { items[app].Message.From = nil },
		"reserved ID":     func(items []item) { items[app].Message.To = new(uint64(1 << 63)) },
		"to its sender":   func(items []item) { items[app].Message.To = items[app].Message.From },
		"voter 0":         func(items []item) { items[snap].Message.Snapshot = voters(0) },
		"a voter twice":   func(items []item) { items[snap].Message.Snapshot = voters(1, 1) },
	} {
		f := sampleFrame()
		spoil(f.Items)
		require.Error(t, wire.Decode(wire.Append(nil, f), &frame{}), name)
	}
}

// Any input is either rejected or decodes to a message that round-trips.
func FuzzFrame(f *testing.F) {
	f.Add(wire.Append(nil, sampleFrame()))
	f.Add(wire.Append(nil, &fetchRequest{Data: []byte{1}}))
	f.Fuzz(func(t *testing.T, b []byte) {
		if m := (&frame{}); wire.Decode(b, m) == nil {
			requireRoundTrip(t, m, &frame{})
		}
		if m := (&fetchRequest{}); wire.Decode(b, m) == nil {
			requireRoundTrip(t, m, &fetchRequest{})
		}
	})
}

// Any records are either rejected or replay to a log without gaps.
func FuzzReplay(f *testing.F) {
	f.Add(wire.Append(nil, sampleRecords()))
	f.Fuzz(func(t *testing.T, b []byte) {
		var all records
		if wire.Decode(b, &all) != nil {
			return
		}
		requireRoundTrip(t, &all, &records{})
		var p replay
		for i := range all {
			p.add(&all[i])
		}
		l, err := p.finish()
		if err != nil {
			return
		}
		for i, e := range l.entries {
			require.Equal(t, l.start+1+uint64(i), e.GetIndex())
		}
		require.LessOrEqual(t, l.knownCommit(), l.last())
	})
}

func TestLogKeepsATailAndServesItInParts(t *testing.T) {
	l := newLog(state{Base: samplePosition})
	all := []*pb.Entry{entryAt(5, 2), entryAt(6, 2), entryAt(7, 2), entryAt(8, 2)}
	size := uint64(sizeOf(all[0]))
	l.append(all)
	l.applied = l.applied.after(all)
	l.markSynced(l.applied, 3*int(size))
	_, err := l.Entries(5, 9, size)
	require.ErrorIs(t, err, raft.ErrCompacted)
	_, err = l.Entries(6, 10, size)
	require.ErrorIs(t, err, raft.ErrUnavailable)
	for limit, want := range []int{1, 1, 2, 3, 3} {
		got, err := l.Entries(6, 9, uint64(limit)*size)
		require.NoError(t, err)
		require.Equal(t, all[1:1+want], got)
	}
}

func TestReplay(t *testing.T) {
	type e = [2]uint64 // index and term; the base is at index 4
	for _, test := range []struct {
		name       string
		wrote, got []e
	}{
		{"below the base", []e{{3, 2}, {4, 2}, {5, 2}}, []e{{5, 2}}},
		{"overridden", []e{{5, 2}, {6, 2}, {7, 2}, {6, 3}}, []e{{5, 2}, {6, 3}}},
		{"written again in part", []e{{5, 2}, {6, 2}, {7, 2}, {5, 2}}, []e{{5, 2}, {6, 2}, {7, 2}}},
		{"written again after the cut", []e{{6, 2}, {5, 2}, {6, 2}}, []e{{5, 2}, {6, 2}}},
		{"a gap below the base", []e{{2, 2}, {5, 2}}, []e{{5, 2}}},
		{"a gap", []e{{6, 2}}, nil},
	} {
		var p replay
		for _, w := range test.wrote {
			p.add(&record{Kind: recordEntry, Entry: entryAt(w[0], w[1])})
		}
		p.add(new(stateRecord(recordState)))
		l, err := p.finish()
		if test.got == nil {
			require.Error(t, err, test.name)
			continue
		}
		require.NoError(t, err, test.name)
		var got []e
		for _, entry := range l.entries {
			got = append(got, e{entry.GetIndex(), entry.GetTerm()})
		}
		require.Equal(t, test.got, got, test.name)
	}
}
