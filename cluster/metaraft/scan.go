package metaraft

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math"
	"os"
	"path/filepath"

	"narad/internal/metastore"

	hraft "github.com/hashicorp/raft"
)

const damagedSuffix = ".damaged" // marks the quarantined copy of a corrupt file; nothing reads it

// recoveryScan is the result of reading all of a node's files, before any of them is modified.
type recoveryScan struct {
	dir           string
	volume        volume
	log           logSummary
	replica       replicaFile
	snapshots     []*hraft.SnapshotMeta // newest first
	badSnapshots  []badSnapshot         // snapshots with unreadable metadata
	servers       configuration         // newest configuration
	damage        map[string]error      // corrupt files that can be rebuilt from the others, by name
	inconsistency error                 // why fromReplica is set although no file is corrupt
	fromReplica   bool                  // a snapshot of the replica will replace missing entries
}

// logSummary describes raft.db.
type logSummary struct {
	pages     *pages
	last      uint64 // index of the newest entry; 0: none
	lastTerm  uint64 // term of that entry
	from      uint64 // the entries from here to last are contiguous
	term      uint64
	servers   []hraft.Server
	serversAt uint64 // index of the latest configuration entry; 0: none

	savedElections  elections
	loggedElections elections // from the entries, which an older release may have appended
}

// elections returns every election that the file records.
func (log *logSummary) elections() elections { return log.loggedElections.with(log.savedElections) }

// newest returns the latest snapshot, or the zero value if there is none.
func (s *recoveryScan) newest() hraft.SnapshotMeta {
	if len(s.snapshots) == 0 {
		return hraft.SnapshotMeta{}
	}
	return *s.snapshots[0]
}

func (s *recoveryScan) close() error {
	err := s.replica.close()
	if s.log.pages != nil {
		err = errors.Join(err, s.log.pages.close())
	}
	return err
}

// scanDir reads every file in a directory without modifying any. A corrupt file is treated as
// missing if it can be rebuilt from the others.
func scanDir(dir string, snaps *snapshotStore) (*recoveryScan, error) {
	s := &recoveryScan{dir: dir, damage: map[string]error{}}
	var err error
	if s.volume, err = readVolume(dir); err != nil {
		return nil, err
	}
	if s.snapshots, s.badSnapshots, err = snaps.all(); err != nil {
		return nil, err
	}

	var logErr, replicaErr error
	s.log, logErr = readLog(filepath.Join(dir, logFile))
	s.replica, replicaErr = readReplica(filepath.Join(dir, fsmFile))
	switch {
	case logErr != nil && replicaErr != nil:
		err = errors.Join(logErr, replicaErr)
	case logErr != nil:
		err = s.withoutLog(logErr)
	case replicaErr != nil:
		err = s.withoutReplica(snaps, replicaErr)
	default:
		err = s.withoutSnapshot(s.checkConsistent())
	}
	if err != nil {
		return nil, errors.Join(err, s.close())
	}

	s.servers = s.log.servers
	if newest := s.newest(); newest.Index >= s.log.serversAt {
		s.servers = newest.Configuration.Servers
	}
	return s, nil
}

// readLog reads all of raft.db.
func readLog(path string) (log logSummary, err error) {
	p, err := openPages(path)
	if err != nil {
		return log, err
	}
	if p == nil {
		return log, &metastore.CorruptError{File: path, Why: "it is missing or empty"}
	}
	log.pages, log.loggedElections = p, elections{}
	err = p.records(logBuckets, func(bucket string, key, payload []byte) error {
		if bucket != entryBucket {
			return log.addVoteRecord(key, payload)
		}
		if err := log.addEntry(key, payload); err != nil {
			return p.damaged("entry %x: %v", key, err)
		}
		return nil
	})
	if err != nil {
		p.close()
		return logSummary{}, err
	}
	return log, nil
}

// addVoteRecord accounts for a record of voteBucket.
func (log *logSummary) addVoteRecord(key, payload []byte) error {
	switch string(key) {
	case string(termKey):
		if len(payload) == 8 {
			log.term = binary.BigEndian.Uint64(payload)
		}
	case string(electionsKey):
		if err := json.Unmarshal(payload, &log.savedElections); err != nil {
			return log.pages.damaged("the elections cannot be decoded")
		}
	}
	return nil
}

// addEntry accounts for the next log entry. Entries arrive in index order, possibly with gaps.
func (log *logSummary) addEntry(key, payload []byte) (err error) {
	defer func() { // hashicorp/raft panics on an undecodable configuration
		if r := recover(); r != nil {
			err = fmt.Errorf("%v", r)
		}
	}()
	var l hraft.Log
	if err := decodeEntry(payload, &l); err != nil {
		return err
	}
	if len(key) != 8 || l.Index != binary.BigEndian.Uint64(key) {
		return fmt.Errorf("it contains entry %d", l.Index)
	}

	prevTerm := log.lastTerm
	if l.Index != log.last+1 {
		log.from = l.Index
		prevTerm = 0 // the preceding entry is gone
	}
	if l.Type == hraft.LogNoop {
		log.loggedElections[l.Term] = electionOf(&l, prevTerm)
	}
	log.last, log.lastTerm = l.Index, l.Term
	if l.Type == hraft.LogConfiguration {
		log.servers, log.serversAt = hraft.DecodeConfiguration(l.Data).Servers, l.Index
	}
	return nil
}

// checkConsistent returns an error if the files do not belong together.
func (s *recoveryScan) checkConsistent() error {
	log := s.log
	applied := s.replica.at.index
	snapshot := s.newest().Index
	end := max(log.last, snapshot)
	// Only a volume that has not joined a cluster yet may be empty.
	needsEntries := s.volume.singleNode() || s.volume.Admitted

	var why string
	switch {
	case end == 0 && needsEntries:
		why = "it has no entries, and there is no snapshot"
	case applied > end:
		why = fmt.Sprintf("it ends at entry %d, but the replica has applied entry %d", end, applied)
	case log.last > snapshot && log.from > snapshot+1:
		why = fmt.Sprintf("it begins at entry %d, and no snapshot covers the earlier ones", log.from)
	default:
		return nil
	}
	errs := []error{&metastore.CorruptError{File: filepath.Join(s.dir, logFile), Why: why}}
	for _, b := range s.badSnapshots {
		errs = append(errs, b.err)
	}
	return errors.Join(errs...)
}

// singleNode reports whether no other server has ever relied on these files.
func (s *recoveryScan) singleNode() bool { return s.volume.singleNode() && s.replica.at.voters == 1 }

// needsRestore reports whether the replica must be restored from a snapshot.
func (s *recoveryScan) needsRestore() bool { return s.newest().Index > s.replica.at.index }

// withoutReplica arranges for the replica to be rebuilt from the latest snapshot and the log after
// it. Without a snapshot the log must be complete, which checkConsistent verifies.
func (s *recoveryScan) withoutReplica(snaps *snapshotStore, damage error) error {
	if _, ok := errors.AsType[*metastore.CorruptError](damage); !ok {
		return damage
	}
	if len(s.snapshots) > 0 {
		_, state, err := snaps.Open(s.newest().ID)
		if err != nil {
			return errors.Join(damage, err)
		}
		state.Close()
	}
	s.replica = replicaFile{state: &metastore.State{}}
	if err := s.checkConsistent(); err != nil {
		return errors.Join(damage, err)
	}
	s.damage[fsmFile] = damage
	return nil
}

// withoutLog arranges for a single node's log to restart after its replica. That is safe because
// the replica has every acknowledged change, and no other node has seen the rest of the log or
// relied on a vote. A missing log is not repaired, because it means that someone separated the
// files.
func (s *recoveryScan) withoutLog(damage error) error {
	var corrupt *metastore.CorruptError
	info, err := os.Stat(filepath.Join(s.dir, logFile))
	missing := err != nil || info.Size() == 0
	if !errors.As(damage, &corrupt) || missing || !s.singleNode() {
		return damage
	}
	s.damage[logFile] = damage
	s.fromReplica = true
	return nil
}

// withoutSnapshot repairs two inconsistencies on a single node: a log that starts after a corrupt
// snapshot, and a log that has lost its last entries. The replica has every acknowledged change, so
// a snapshot of it fills the gap.
func (s *recoveryScan) withoutSnapshot(inconsistency error) error {
	if inconsistency == nil {
		return nil
	}
	applied := s.replica.at.index
	gapAfterReplica := s.log.last > applied && s.log.from > applied+1
	if !s.singleNode() || applied == 0 || gapAfterReplica {
		return inconsistency
	}
	s.fromReplica = true
	s.inconsistency = inconsistency
	return nil
}

// quarantine copies each corrupt file before it is replaced.
func (s *recoveryScan) quarantine(logger *slog.Logger) error {
	if s.inconsistency != nil {
		logger.Warn("metastore: restarting the log from the replica; nothing is lost",
			"error", s.inconsistency)
	}
	for _, name := range []string{logFile, fsmFile} {
		damage := s.damage[name]
		if damage == nil {
			continue
		}
		path := filepath.Join(s.dir, name)
		from, err := os.Open(path)
		if err == nil {
			patient := readPatiently(from, path)
			err = writeSynced(path+damagedSuffix, io.NewSectionReader(patient, 0, math.MaxInt64))
			err = errors.Join(err, patient.close(), from.Close())
		}
		if err != nil {
			return errors.Join(damage, err)
		}
		logger.Warn("metastore: rebuilding a damaged file from the intact ones; nothing is lost",
			"error", damage, "copy", path+damagedSuffix)
	}
	return nil
}
