package partition

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"narad/engine/internal/entry"
	"narad/engine/ledger"
	"narad/engine/routing"
	"narad/engine/topicdir"
	"narad/env/vfs"
	"narad/segment"
)

// This file is the source's side of a fill (replica_fill.go).

// Serve implements [routing.Replica].
func (g *replicaGroup) Serve(request []byte) (reply []byte, err error) {
	sh := g.shared
	if !sh.gate.Enter() {
		return nil, topicdir.ErrClosed
	}
	defer sh.gate.Leave()
	x, err := entry.Parse(request)
	if err != nil {
		return nil, err
	}
	if x.Kind != entry.AskVersion {
		var r *replica
		if r, err = g.find(x.At, x.Version); err == nil {
			reply, err = r.serve(x)
		}
		if err != ErrRetired {
			return reply, err
		}
	}
	return entry.AppendSized(nil, entry.Entry{Kind: entry.ReplyVersion, Version: sh.meta.Version()}.Encode(0)), nil
}

func (r *replica) serve(x entry.Entry) (reply []byte, err error) {
	var log *segment.Log
	err = r.locked(func() (err error) {
		var s *appliedState
		if log, s, err = r.open(); err != nil {
			return err
		}
		switch x.Kind {
		case entry.AskState:
			reply, err = r.serveState(log, s)
		case entry.AskRun:
			reply, err = r.serveChunk(s, x)
		case entry.AskRecords:
		default:
			err = entry.ErrMalformed
		}
		return err
	})
	if err != nil || x.Kind != entry.AskRecords {
		return reply, err
	}
	reply, err = r.serveRecords(log, x.Offset, x.ID) // without openMu, which Apply needs
	if r.p.absent() == ErrRetired {
		return nil, ErrRetired
	}
	return reply, r.check(err)
}

// serveState describes the applied state. It requires openMu.
func (r *replica) serveState(log *segment.Log, s *appliedState) (reply []byte, err error) {
	add := func(x entry.Entry) { reply = entry.AppendSized(reply, x.Encode(0)) }
	r.followOwnClock(s)
	nowMs := r.p.shared.env.Wall().UnixMilli()
	end := r.entry(entry.ReplyEnd, log.HighWatermark())
	end.StampMs = nowMs - s.clocks.SlowestMs
	add(end)
	add(r.entry(entry.Oldest, log.Oldest()))
	add(r.entry(entry.Acks, 0).WithAcks(s.acks))
	addRun := func(id uint64, size int64) {
		x := r.entry(entry.ReplyRunSize, size)
		x.ID = id
		add(x)
	}
	if journal := s.journal.Bytes(); journal != nil {
		x := r.entry(entry.Checkpoint, 0)
		x.Body, x.StampMs = journal, nowMs-s.clocks.Journal.AheadMs-clockSlackMs
		if len(journal) > r.limit(entry.TargetBytes) {
			x.Body, x.ID = nil, ledger.RunID(journal)
			addRun(x.ID, int64(len(journal)))
		}
		add(x)
	}

	err = r.inDir(func(dir vfs.Dir) error {
		// The receiver never gets the earlier chunks of an arriving run from the log.
		ids := slices.Clone(s.arriving)
		for _, run := range s.journal.Runs() {
			ids = append(ids, run.ID)
			run.Cursor = max(run.Cursor, run.Count-1) // no chunk would show that its end is missing
			if err := ledger.VerifyRuns(dir, run); err != nil {
				return err
			}
		}
		for _, id := range ids {
			info, err := dir.Stat(ledger.Run{ID: id}.Name())
			if err != nil {
				return err
			}
			addRun(id, info.Size)
		}

		cursors, err := r.readCursors(dir, s)
		if cursors == nil {
			return err
		}
		x := r.entry(entry.Cursors, 0)
		x.Body, err = json.Marshal(cursors)
		add(x)
		return err
	})
	return reply, err
}

// serveChunk returns part of a run. It requires openMu.
func (r *replica) serveChunk(s *appliedState, x entry.Entry) ([]byte, error) {
	if journal := s.journal.Prefix(x.ID); journal != nil {
		return entry.AppendSized(nil, r.journalChunk(journal, x.Offset).Encode(0)), nil
	}
	if !hasRun(s.journal.Runs(), x.ID) && !slices.Contains(s.arriving, x.ID) {
		return nil, fmt.Errorf("%w: the ledger of %s has dropped a run", routing.ErrNotReady, r.p.key)
	}
	info, err := r.p.shared.root.Stat(r.p.path() + "/" + ledger.Run{ID: x.ID}.Name())
	if err != nil {
		return nil, err
	}
	chunk, err := r.readChunk(x.ID, x.Offset, info.Size)
	for _, run := range s.journal.Runs() {
		// Verify the chunk here. The receiver would reject a corrupt one and request it forever.
		if err == nil && run.ID == x.ID {
			err = run.VerifyChunk(x.Offset, chunk.Body)
		}
	}
	return entry.AppendSized(nil, chunk.Encode(0)), err
}

// serveRecords returns about TargetBytes of records from an offset on, or from the oldest one. It
// stops at limit records, unless that is 0.
func (r *replica) serveRecords(log *segment.Log, from int64, limit uint64) ([]byte, error) {
	var records []segment.Record
	for size := 0; size < r.limit(entry.TargetBytes); {
		rec, err := log.View(from + int64(len(records)))
		if below, removed := errors.AsType[*segment.FloorError](err); removed {
			from, records, size = below.Oldest, nil, 0
			continue
		}
		if errors.Is(err, segment.ErrAboveHW) {
			break
		}
		if err != nil {
			return nil, err
		}
		records, size = append(records, rec), size+rec.Size()+entry.MinRecordBytes
		if uint64(len(records)) == limit {
			break
		}
	}
	x := r.entry(entry.Records, from)
	if len(records) > 0 {
		x.StampMs = records[0].CommittedMs
	}
	return entry.AppendSized(nil, x.EncodeRecords(records)), nil
}
