package wire

import "encoding/json"

// Operations between members.
var (
	OpHeartbeat = newOp(1, "heartbeat") // Heartbeat → Version; leader only
	OpFollow    = newOp(2, "follow")    // Version → nothing, once the node has applied it
	OpStatus    = newOp(3, "status")    // nothing → Report
	OpStats     = newOp(4, "survey")    // StatsRequest → Report
	OpState     = newOp(5, "state")     // StateRequest → State
	OpLinks     = newOp(6, "links")     // nothing → Report
	OpConsole   = newOp(9, "console")   // Report → Report; only the daemon serves it
)

// Heartbeat shows the leader that a member is alive. It carries no time (TOK-35).
type Heartbeat struct {
	Volume   string
	APIAddr  string
	Level    int
	Followed uint64 // the metastore version that the member has applied
}

// Fields implements [Message].
func (m *Heartbeat) Fields(c *Codec) {
	String(c, &m.Volume)
	String(c, &m.APIAddr)
	Int(c, &m.Level)
	Int(c, &m.Followed)
}

// Version is a metastore version.
type Version struct{ Sequence uint64 }

// Fields implements [Message].
func (m *Version) Fields(c *Codec) { Int(c, &m.Sequence) }

// StateRequest is a removed node's request for the metastore state.
type StateRequest struct {
	Volume string
	Has    uint64 // the version that it has
}

// Fields implements [Message].
func (m *StateRequest) Fields(c *Codec) {
	String(c, &m.Volume)
	Int(c, &m.Has)
}

// State is a metastore snapshot. It has no records if the caller already has this version.
type State struct {
	Sequence uint64
	Records  []StateRecord
}

// StateRecord is one record in a [State].
type StateRecord struct {
	Bucket     string
	Key, Value []byte
}

// Fields implements [Message].
func (m *State) Fields(c *Codec) {
	Int(c, &m.Sequence)
	List(c, &m.Records, 1<<20, func(c *Codec, r *StateRecord) {
		String(c, &r.Bucket)
		Bytes(c, &r.Key)
		Bytes(c, &r.Value)
	})
}

// StatsRequest asks an owner for statistics on some partitions.
type StatsRequest struct {
	Topic      string
	Partitions []int32
	// RetentionMs, if positive, also asks what that retention would remove.
	RetentionMs int64
}

// Fields implements [Message].
func (m *StatsRequest) Fields(c *Codec) {
	String(c, &m.Topic)
	List(c, &m.Partitions, 1<<20, Int[int32])
	if c.More(m.RetentionMs != 0) {
		Int(c, &m.RetentionMs)
		c.Check(m.RetentionMs != 0)
	}
}

// Report carries operator statistics as JSON, so that new releases can add fields. Value must be a
// pointer to a JSON-encodable type.
type Report struct{ Value any }

// Fields implements [Message].
func (m *Report) Fields(c *Codec) {
	var text []byte
	if !c.Decoding() {
		text, _ = json.Marshal(m.Value) // on failure, the decoder rejects the empty text
	}
	Bytes(c, &text)
	if c.Decoding() {
		c.Check(json.Unmarshal(text, m.Value) == nil)
	}
}
