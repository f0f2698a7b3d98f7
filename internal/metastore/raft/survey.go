package raft

import (
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"

	"narad/internal/metastore"

	hraft "github.com/hashicorp/raft"
)

const damagedSuffix = ".damaged" // suffix for the copy of a damaged file; nothing reads it

// survey has the content of all files of a node. It is made before any file is changed.
type survey struct {
	dir       string
	volume    volume
	log       logFacts
	replica   replicaFile
	snapshots []*hraft.SnapshotMeta // newest first
	badOnes   []badSnapshot         // errors of the other snapshots
	servers   seats                 // newest configuration
	damage    map[string]error      // by name: damaged files that can be rebuilt from intact ones
	unfit     error                 // reason why the replica stands in although no file is damaged
	standIn   bool                  // a snapshot of the replica replaces missing entries
}

// logFacts describes raft.db.
type logFacts struct {
	pages     *pages
	last      uint64 // index of the newest entry; 0: none
	lastTerm  uint64 // of that entry
	from      uint64 // no entry is missing from this one to the last
	term      uint64
	servers   []hraft.Server
	serversAt uint64 // index of the entry with the servers; 0: none
}

func (s *survey) newest() hraft.SnapshotMeta {
	if len(s.snapshots) == 0 {
		return hraft.SnapshotMeta{}
	}
	return *s.snapshots[0]
}

func (s *survey) close() error {
	err := s.replica.close()
	if s.log.pages != nil {
		err = errors.Join(err, s.log.pages.close())
	}
	return err
}

// look reads all files of a directory and changes none. A damaged file counts as missing if the
// others prove its content.
func look(dir string, snaps *snapshots) (*survey, error) {
	s := &survey{dir: dir, damage: map[string]error{}}
	var err error
	if s.volume, err = readVolume(dir); err != nil {
		return nil, err
	}
	if s.snapshots, s.badOnes, err = snaps.all(); err != nil {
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
		err = s.withoutSnapshot(s.fit())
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
func readLog(path string) (f logFacts, err error) {
	p, err := openPages(path)
	if err != nil {
		return f, err
	}
	if p == nil {
		return f, &metastore.CorruptError{File: path, Why: "it is missing or empty"}
	}
	f.pages = p
	err = p.records(logBuckets, func(bucket string, key, payload []byte) error {
		if bucket != entryBucket {
			if string(key) == string(termKey) && len(payload) == 8 {
				f.term = binary.BigEndian.Uint64(payload)
			}
			return nil
		}
		if err := f.entry(key, payload); err != nil {
			return p.damaged("entry %x: %v", key, err)
		}
		return nil
	})
	if err != nil {
		p.close()
		return logFacts{}, err
	}
	return f, nil
}

func (f *logFacts) entry(key, payload []byte) (err error) {
	defer func() { // the library panics on an unreadable configuration
		if r := recover(); r != nil {
			err = fmt.Errorf("%v", r)
		}
	}()
	var l hraft.Log
	if err := decodeEntry(payload, &l); err != nil {
		return err
	}
	if len(key) != 8 || l.Index != binary.BigEndian.Uint64(key) {
		return fmt.Errorf("it is entry %d", l.Index)
	}
	if l.Index != f.last+1 {
		f.from = l.Index
	}
	f.last, f.lastTerm = l.Index, l.Term
	if l.Type == hraft.LogConfiguration {
		f.servers, f.serversAt = hraft.DecodeConfiguration(l.Data).Servers, l.Index
	}
	return nil
}

// fit returns an error for files that do not belong together.
func (s *survey) fit() error {
	newest, at, log := s.newest().Index, s.replica.at.index, s.log
	why := ""
	switch {
	case max(log.last, newest) == 0 && (s.volume.lone() || s.volume.Settled):
		why = "there is no entry in it, and no snapshot"
	case at > max(log.last, newest):
		why = fmt.Sprintf("it ends at entry %d, and the replica has applied entry %d", max(log.last, newest), at)
	case log.last > newest && log.from > newest+1:
		why = fmt.Sprintf("it begins at entry %d, and no snapshot holds those before", log.from)
	default:
		return nil
	}
	errs := []error{&metastore.CorruptError{File: filepath.Join(s.dir, logFile), Why: why}}
	for _, b := range s.badOnes {
		errs = append(errs, b.err)
	}
	return errors.Join(errs...)
}

// alone reports whether no other server has ever relied on these files.
func (s *survey) alone() bool { return s.volume.lone() && s.replica.at.voters == 1 }

// restore reports whether the replica must be restored from a snapshot.
func (s *survey) restore() bool { return s.newest().Index > s.replica.at.index }

// withoutReplica lets the replica be rebuilt from the newest snapshot and the log behind it.
// Without a snapshot the log must have all entries; fit checks that.
func (s *survey) withoutReplica(snaps *snapshots, damage error) error {
	var corrupt *metastore.CorruptError
	if !errors.As(damage, &corrupt) {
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
	if err := s.fit(); err != nil {
		return errors.Join(damage, err)
	}
	s.damage[fsmFile] = damage
	return nil
}

// withoutLog lets the log of a single node begin again behind its replica. The replica has all
// changes that were answered. No other node has seen the rest of the log, or relied on a vote. A
// missing log is different: somebody has separated the files.
func (s *survey) withoutLog(damage error) error {
	var corrupt *metastore.CorruptError
	info, err := os.Stat(filepath.Join(s.dir, logFile))
	if !errors.As(damage, &corrupt) || err != nil || info.Size() == 0 || !s.alone() {
		return damage
	}
	s.damage[logFile], s.standIn = damage, true
	return nil
}

// withoutSnapshot repairs two findings of fit, on a single node. Either the log begins behind a
// damaged snapshot, or the log has lost its last entries. The replica has all changes that were
// answered, so it stands in.
func (s *survey) withoutSnapshot(unfit error) error {
	at, log := s.replica.at, s.log
	follows := log.last <= at.index || log.from <= at.index+1
	if unfit == nil || !s.alone() || at.index == 0 || !follows {
		return unfit
	}
	s.standIn, s.unfit = true, unfit
	return nil
}

// setAside copies each damaged file before it is replaced.
func (s *survey) setAside(logger *slog.Logger) error {
	if s.unfit != nil {
		logger.Warn("metastore: the log begins again behind the replica; nothing is lost", "error", s.unfit)
	}
	for _, name := range []string{logFile, fsmFile} {
		damage := s.damage[name]
		if damage == nil {
			continue
		}
		path := filepath.Join(s.dir, name)
		from, err := os.Open(path)
		if err == nil {
			err = errors.Join(receive(path+damagedSuffix, from), from.Close())
		}
		if err != nil {
			return errors.Join(damage, err)
		}
		logger.Warn("metastore: a damaged file is rebuilt from the intact ones; nothing is lost",
			"error", damage, "copy", path+damagedSuffix)
	}
	return nil
}
