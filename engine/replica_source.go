package engine

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"narad/env/vfs"
	"narad/internal/ledger"
	"narad/internal/routing"
	"narad/segment"
)

// This file is the source's side of a fill (replica_fill.go).

// Serve implements [routing.Replica].
func (g *replicaGroup) Serve(request []byte) (reply []byte, err error) {
	e := g.engine
	if !e.gate.enter() {
		return nil, ErrClosed
	}
	defer e.gate.leave()
	x, err := parseEntry(request)
	if err != nil {
		return nil, err
	}
	if x.kind != askVersion {
		var r *replica
		if r, err = g.find(x.at, x.version); err == nil {
			reply, err = r.serve(x)
		}
		if err != errRetired {
			return reply, err
		}
	}
	return appendSized(nil, entry{kind: replyVersion, version: e.meta.Version()}.encode(0)), nil
}

func (r *replica) serve(x entry) (reply []byte, err error) {
	var log *segment.Log
	err = r.fenced(func() (err error) {
		var s *appliedState
		if log, s, err = r.open(); err != nil {
			return err
		}
		switch x.kind {
		case askState:
			reply, err = r.serveState(log, s)
		case askRun:
			reply, err = r.serveChunk(s, x)
		case askRecords:
		default:
			err = errBadEntry
		}
		return err
	})
	if err != nil || x.kind != askRecords {
		return reply, err
	}
	reply, err = r.serveRecords(log, x.offset) // without the fence, which Apply needs
	if r.p.absent() == errRetired {
		return nil, errRetired
	}
	return reply, r.check(err)
}

// serveState describes the applied state. It requires the fence.
func (r *replica) serveState(log *segment.Log, s *appliedState) (reply []byte, err error) {
	add := func(x entry) { reply = appendSized(reply, x.encode(0)) }
	r.followOwnClock(s)
	nowMs := r.p.topic.engine.env.Wall().UnixMilli()
	end := r.entry(replyEnd, log.HighWatermark())
	end.stampMs = nowMs - s.clocks.SlowestMs
	add(end)
	add(r.entry(entryOldest, log.Oldest()))
	add(r.entry(entryAcks, 0).withAcks(s.acks))
	addRun := func(id uint64, size int64) {
		x := r.entry(replyRunSize, size)
		x.id = id
		add(x)
	}
	if journal := s.journal.Bytes(); journal != nil {
		x := r.entry(entryCheckpoint, 0)
		x.body, x.stampMs = journal, nowMs-s.clocks.Journal.AheadMs-clockSlackMs
		if len(journal) > r.limit(entryBytes) {
			x.body, x.id = nil, ledger.RunID(journal)
			addRun(x.id, int64(len(journal)))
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
		x := r.entry(entryCursors, 0)
		x.body, err = json.Marshal(cursors)
		add(x)
		return err
	})
	return reply, err
}

// serveChunk returns part of a run. It requires the fence.
func (r *replica) serveChunk(s *appliedState, x entry) ([]byte, error) {
	if journal := s.journal.Prefix(x.id); journal != nil {
		return appendSized(nil, r.journalChunk(journal, x.offset).encode(0)), nil
	}
	if !hasRun(s.journal.Runs(), x.id) && !slices.Contains(s.arriving, x.id) {
		return nil, fmt.Errorf("%w: the ledger of %s has dropped a run", routing.ErrNotReady, r.p.key)
	}
	info, err := r.p.topic.engine.root.Stat(r.p.path() + "/" + ledger.Run{ID: x.id}.Name())
	if err != nil {
		return nil, err
	}
	chunk, err := r.readChunk(x.id, x.offset, info.Size)
	for _, run := range s.journal.Runs() {
		if err == nil && run.ID == x.id { // the receiver could only refuse it, again and again (R5)
			err = run.VerifyChunk(x.offset, chunk.body)
		}
	}
	return appendSized(nil, chunk.encode(0)), err
}

// serveRecords returns about entryBytes of records from an offset on, or from the oldest one.
func (r *replica) serveRecords(log *segment.Log, from int64) ([]byte, error) {
	var records []segment.Record
	for size := 0; size < r.limit(entryBytes); {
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
		records, size = append(records, rec), size+rec.Size()+minEntryRecord
	}
	x := r.entry(entryRecords, from)
	if len(records) > 0 {
		x.stampMs = records[0].CommittedMs
	}
	return appendSized(nil, x.encodeRecords(records)), nil
}
