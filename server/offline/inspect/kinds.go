package inspect

import (
	"slices"
	"strings"

	"narad/committer"
	"narad/engine/age"
	"narad/engine/ending"
	"narad/engine/ledger"
	"narad/engine/topicdir"
	"narad/internal/metastore"
	"narad/internal/record"
	"narad/internal/statefile"
	"narad/segment"
	"narad/wal"
)

// Names in a data directory.
const (
	produceName    = "produce"
	reroutesName   = "detours"
	parkedName     = "parked"
	metastoreName  = "metastore"
	lockName       = "lock"
	cleanName      = "clean"
	checkpointName = "checkpoint"
	aheadName      = committer.AheadFile
	offsetName     = committer.OffsetFile
	tmpSuffix      = ".tmp"
)

// kindOfFile derives the kind of a file from its name.
func kindOfFile(name string) Kind {
	_, isWAL := wal.ParseSegmentName(name)
	_, isLog := segment.ParseFileName(name)
	_, isIndex := segment.ParseIndexName(name)
	_, isRun := ledger.ParseRunName(name)
	_, isFormat := statefile.ParseFormatName(name)
	switch {
	case isFormat:
		return KindFormat
	case isRun:
		return KindLedgerRun
	case strings.HasPrefix(name, ledger.JournalName) && strings.HasSuffix(name, ledger.QuarantineSuffix):
		return KindLeftover
	case isWAL:
		return KindWAL
	case isLog:
		return KindLog
	case isIndex || name == segment.ActiveIndexFile:
		return KindIndex
	case strings.HasSuffix(name, tmpSuffix) || name == "next-segment.prep":
		return KindLeftover
	case fromOtherRelease(name):
		return KindOther
	}
	switch name {
	case checkpointName:
		return KindCheckpoint
	case wal.NamesFile:
		return KindNames
	case record.WALEndName:
		return KindProgress
	case segment.BoundsFile:
		return KindBounds
	case ledger.JournalName:
		return KindLedger
	case ledger.EndName:
		return KindLedgerEnd
	case aheadName:
		return KindAhead
	case offsetName:
		return KindOffset
	case topicdir.CursorsName:
		return KindCursors
	case ending.FileName:
		return KindEndings
	case topicdir.IncarnationFile:
		return KindIncarnation
	case metastore.SnapshotFile:
		return KindSnapshot
	case metastore.JournalFile:
		return KindJournal
	case cleanName:
		return KindClean
	case age.MarkName:
		return KindClock
	case lockName:
		return KindLock
	}
	return KindUnknown
}

// fromOtherRelease reports whether a file name is one that only other Narad releases use.
func fromOtherRelease(name string) bool {
	isFanoutOffset := strings.HasPrefix(name, "fanout-") && strings.HasSuffix(name, ".offset")
	return isFanoutOffset || strings.HasPrefix(name, "removal-") ||
		slices.Contains([]string{"hwm", "move.marker", "metastore.version", "raft.start"}, name)
}
