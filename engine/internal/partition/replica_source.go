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
func (g *replicaGroup) Serve(encoded []byte) (reply []byte, err error) {
	sh := g.shared
	if !sh.gate.Enter() {
		return nil, topicdir.ErrClosed
	}
	defer sh.gate.Leave()
	request, err := entry.Parse(encoded)
	if err != nil {
		return nil, err
	}
	if request.Kind != entry.AskVersion {
		var r *replica
		if r, err = g.find(request.At, request.Version); err == nil {
			reply, err = r.serve(request)
		}
		if err != ErrRetired {
			return reply, err
		}
	}
	return encodeReply(entry.Entry{Kind: entry.ReplyVersion, Version: sh.meta.Version()}), nil
}

func (r *replica) serve(request entry.Entry) (reply []byte, err error) {
	if request.Kind == entry.AskReadable {
		return r.serveReadable(request)
	}
	var log *segment.Log
	err = r.locked(func() (err error) {
		var s *appliedState
		if log, s, err = r.open(); err != nil {
			return err
		}
		switch request.Kind {
		case entry.AskState:
			reply, err = r.serveState(log, s)
		case entry.AskRun:
			reply, err = r.serveChunk(s, request)
		case entry.AskRecords: // served below
		default:
			err = entry.ErrMalformed
		}
		return err
	})
	if err != nil || request.Kind != entry.AskRecords {
		return reply, err
	}
	reply, err = r.serveRecords(log, request.Offset, request.ID) // without openMu, which Apply needs
	if r.p.absent() == ErrRetired {
		return nil, ErrRetired
	}
	return reply, r.check(err)
}

// encodeReply joins the entries of a reply.
func encodeReply(entries ...entry.Entry) (reply []byte) {
	for _, e := range entries {
		reply = entry.AppendSized(reply, e.Encode(0))
	}
	return reply
}

// serveState describes the applied state. It requires openMu.
func (r *replica) serveState(log *segment.Log, s *appliedState) ([]byte, error) {
	r.followOwnClock(s)
	nowMs := r.p.shared.env.Wall().UnixMilli()
	reply := encodeReply(slices.Concat(
		r.describeLog(log, s, nowMs), r.describeJournal(s, nowMs), r.describeEndings(s))...)
	err := r.inDir(func(dir vfs.Dir) error {
		runs, err := r.describeRuns(dir, s)
		if err != nil {
			return err
		}
		cursors, err := r.describeCursors(dir, s)
		reply = slices.Concat(reply, encodeReply(runs...), encodeReply(cursors...))
		return err
	})
	return reply, err
}

// describeLog returns the bounds of the log, and its acks.
func (r *replica) describeLog(log *segment.Log, s *appliedState, nowMs int64) []entry.Entry {
	end := r.entry(entry.ReplyEnd, log.HighWatermark())
	end.StampMs = nowMs - s.clocks.SlowestMs
	return []entry.Entry{end, r.entry(entry.Oldest, log.Oldest()), r.entry(entry.Acks, 0).WithAcks(s.acks)}
}

// describeJournal returns the ledger's journal, if there is one. A journal that is too large for
// the reply is announced like a run, and the receiver fetches it in chunks.
func (r *replica) describeJournal(s *appliedState, nowMs int64) []entry.Entry {
	journal := s.journal.Bytes()
	if journal == nil {
		return nil
	}
	checkpoint := r.entry(entry.Checkpoint, 0)
	checkpoint.StampMs = s.clocks.JournalClockMs(nowMs)
	if len(journal) <= r.limit(entry.TargetBytes) {
		checkpoint.Body = journal
		return []entry.Entry{checkpoint}
	}
	checkpoint.ID = ledger.RunID(journal)
	return []entry.Entry{r.runSize(checkpoint.ID, int64(len(journal))), checkpoint}
}

// describeRuns returns the size of each run that the receiver must fetch. That includes runs whose
// chunks are still being applied here, because the group's log will give the receiver only their
// later chunks.
func (r *replica) describeRuns(dir vfs.Dir, s *appliedState) (sizes []entry.Entry, err error) {
	ids := slices.Clone(s.arriving)
	for _, run := range s.journal.Runs() {
		ids = append(ids, run.ID)
		// Each chunk of a truncated run would look intact, so verify the run's last entry here.
		run.Cursor = max(run.Cursor, run.Count-1)
		if err := ledger.VerifyRuns(dir, run); err != nil {
			return nil, err
		}
	}
	for _, id := range ids {
		info, err := dir.Stat(ledger.Run{ID: id}.Name())
		if err != nil {
			return nil, err
		}
		sizes = append(sizes, r.runSize(id, info.Size))
	}
	return sizes, nil
}

func (r *replica) runSize(id uint64, size int64) entry.Entry {
	e := r.entry(entry.ReplyRunSize, size)
	e.ID = id
	return e
}

// describeCursors returns the fan-out cursors, if there are any.
func (r *replica) describeCursors(dir vfs.Dir, s *appliedState) ([]entry.Entry, error) {
	cursors, err := r.readCursors(dir, s)
	if cursors == nil {
		return nil, err
	}
	e := r.entry(entry.Cursors, 0)
	e.Body, err = json.Marshal(cursors)
	return []entry.Entry{e}, err
}

// serveChunk returns part of a run. It requires openMu.
func (r *replica) serveChunk(s *appliedState, request entry.Entry) ([]byte, error) {
	if journal := s.journal.Prefix(request.ID); journal != nil {
		return encodeReply(r.journalChunk(journal, request.Offset)), nil
	}
	if !hasRun(s.journal.Runs(), request.ID) && !slices.Contains(s.arriving, request.ID) {
		return nil, fmt.Errorf("%w: the ledger of %s has dropped a run", routing.ErrNotReady, r.p.key)
	}
	info, err := r.p.shared.root.Stat(r.p.path() + "/" + ledger.Run{ID: request.ID}.Name())
	if err != nil {
		return nil, err
	}
	chunk, err := r.readChunk(request.ID, request.Offset, info.Size)
	for _, run := range s.journal.Runs() {
		// Verify the chunk here. The receiver would reject a corrupt one and request it forever.
		if err == nil && run.ID == request.ID {
			err = run.VerifyChunk(request.Offset, chunk.Body)
		}
	}
	return encodeReply(chunk), err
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
	return r.encodeRecords(from, records), nil
}

// encodeRecords returns a reply with the records from an offset on.
func (r *replica) encodeRecords(from int64, records []segment.Record) []byte {
	reply := r.entry(entry.Records, from)
	if len(records) > 0 {
		reply.StampMs = records[0].CommittedMs
	}
	return entry.AppendSized(nil, reply.EncodeRecords(records))
}
