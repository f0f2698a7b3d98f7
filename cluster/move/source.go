package move

import (
	"encoding/json"
	"errors"
	"hash/crc32"
	"io/fs"
	"sync/atomic"
	"time"

	"narad/cluster/transport/rpc"
	"narad/cluster/transport/wire"
	"narad/engine/ledger"
	"narad/engine/routing"
	"narad/engine/topicdir"
	"narad/env"
	"narad/env/vfs"
	"narad/internal/metastore"
	"narad/segment"
)

const (
	// Grace is how long a freeze waits for outstanding leases to be acked.
	Grace = 100 * time.Millisecond
	// SealTimeout is how long a sealed source waits for its target before it cancels the move.
	SealTimeout = 5 * time.Second

	// The source checks its state every sourcePoll, and renews its permit long before it ends.
	sourcePoll = 500 * time.Millisecond
	renewEvery = Permit / 6
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// source is the owner's side of a move.
type source struct {
	*move
	to string

	offered atomic.Bool  // this process has offered the partition
	sealed  atomic.Bool  // the target has asked to seal it
	renewAt atomic.Int64 // env.Instant at which to renew the permit
	askedAt atomic.Int64 // env.Instant of the target's last request
}

// run renews the permit while the partition is serving. A halted partition needs a new epoch (M2),
// so run cancels the move unless a flip is about to provide one. Failures are retried.
func (s *source) run() {
	for ; s.active(); s.sleep(sourcePoll) {
		switch now := s.env.Now(); {
		case !s.node.Engine.Halted(s.at):
			if s.offered.Load() && now >= env.Instant(s.renewAt.Load()) {
				_ = s.offer()
			}
		case !s.sealed.Load() || now.Sub(env.Instant(s.askedAt.Load())) >= SealTimeout:
			_ = s.propose(metastore.CancelMove(s.at))
		}
	}
}

// offer records the move and obtains a permit (M3, M6).
func (s *source) offer() error {
	asked := s.env.Now() // any dead mark that Confirm misses is later than this
	if err := s.node.Store().Confirm(); err != nil {
		return err
	}
	if me, _ := s.node.State().Member(s.from); me.Dead || !s.active() || s.node.Engine.Halted(s.at) {
		return errors.New("the source is marked dead or is cancelling the move")
	}
	s.env.Point("move: source confirmed, partition not offered")
	if err := s.node.Engine.Offer(s.at, asked.Add(Permit)); err != nil {
		if view, _ := s.node.Engine.Describe(s.at.Topic); view.Refused != "" {
			return errors.New("the source cannot open the topic: " + view.Refused)
		}
		return err
	}
	s.renewAt.Store(int64(asked.Add(renewEvery)))
	s.offered.Store(true)
	return nil
}

// admit decodes a request into q, which contains at, and returns the source that it addresses (M4).
func (m *Mover) admit(r *rpc.Request, q wire.Message, at *wire.Place) (*source, error) {
	if err := r.Decode(q); err != nil {
		return nil, err
	}
	mv := m.find(metastore.PartitionEpoch(*at))
	if mv == nil || mv.source == nil || mv.source.to != r.Peer || !mv.active() {
		return nil, errEnded
	}
	s := mv.source
	s.askedAt.Store(int64(m.env.Now()))
	if s.offered.Load() {
		return s, nil
	}
	return s, s.offer()
}

func (m *Mover) serveManifest(r *rpc.Request) (wire.Message, error) {
	var at wire.Place
	s, err := m.admit(r, &at, &at)
	if err != nil {
		return nil, err
	}
	return s.manifest()
}

func (m *Mover) serveSeal(r *rpc.Request) (wire.Message, error) {
	var at wire.Place
	s, err := m.admit(r, &at, &at)
	if err != nil {
		return nil, err
	}
	s.sealed.Store(true)
	m.env.Point("move: seal admitted, partition not sealed")
	if err := m.node.Engine.StopServing(s.at, Grace); err != nil {
		return nil, err
	}
	return s.manifest()
}

func (s *source) inDirectory(do func(vfs.Dir) error) error {
	return s.node.Engine.InDirectory(routing.AddressOf(s.at), do)
}

// manifest describes the partition's files and state. It reads the cursors first, so that none is
// above the end.
func (s *source) manifest() (wire.Message, error) {
	cursors, err := s.savedCursors()
	if err != nil {
		return nil, err
	}
	s.env.Point("move: cursors read, files not listed")
	m, presentMs, err := s.node.Engine.Manifest(s.at)
	if err != nil {
		return nil, err
	}
	if m.Sealed {
		if final, ok := s.cursors(s.at); ok {
			cursors, err = json.Marshal(final)
		} else {
			// A feed that has just stopped may have saved newer ones. The end no longer moves.
			cursors, err = s.savedCursors()
		}
		if err != nil {
			return nil, err
		}
	}
	return &wire.Manifest{
		Files: m.Files, End: m.End, Committed: m.Committed, Ahead: m.Ahead, Sealed: m.Sealed,
		Cursors: cursors, PresentMs: presentMs, Ledger: m.Ledger, Endings: m.Endings,
	}, nil
}

func (s *source) savedCursors() (cursors []byte, err error) {
	err = s.inDirectory(func(dir vfs.Dir) (err error) {
		cursors, err = readCursors(dir)
		return err
	})
	return cursors, err
}

// readCursors returns the children's cursors as JSON, or nil. Without them the next owner restarts
// each link from its attach point, as this node would.
func readCursors(dir vfs.Dir) ([]byte, error) {
	cursors, err := topicdir.ReadCursors(dir)
	switch {
	case errors.Is(err, topicdir.ErrDamaged):
		return nil, nil
	case err != nil:
		return nil, ignoreMissing(err)
	}
	return json.Marshal(cursors)
}

func parseCursors(b []byte) (cursors topicdir.Cursors, found bool) {
	if json.Unmarshal(b, &cursors) != nil {
		return topicdir.Cursors{}, false
	}
	return cursors, true
}

func ignoreMissing(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

func (m *Mover) serveChunk(r *rpc.Request) (wire.Message, error) {
	var q wire.ChunkRequest
	s, err := m.admit(r, &q, &q.Place)
	if err != nil {
		return nil, err
	}
	s.awaitTurn(&q)
	return s.readChunk(&q)
}

// readChunk reads the bytes twice, because a single bad read would otherwise become permanent
// corruption.
func (s *source) readChunk(q *wire.ChunkRequest) (*wire.Chunk, error) {
	if _, ok := ledger.ParseRunName(q.Run); !ok && q.Run != "" {
		return nil, wire.Errorf(wire.Invalid, "%q is not the name of a run", q.Run)
	}
	var f vfs.File
	err := s.inDirectory(func(dir vfs.Dir) (err error) {
		f, err = dir.Open(file{segment.File{Base: q.Base}, q.Run}.Name())
		return err
	})
	if err != nil {
		return nil, err
	}
	defer f.Close()
	chunk := &wire.Chunk{Data: make([]byte, q.Size)}
	if _, err := f.ReadAt(chunk.Data, q.At); err != nil {
		return nil, err
	}
	// The checksum comes from the first read and the data from the second. The target compares
	// them.
	chunk.Sum = crc32.Checksum(chunk.Data, castagnoli)
	_, err = f.ReadAt(chunk.Data, q.At)
	return chunk, err
}
