package event

import (
	"narad/internal/base"
	"narad/internal/metastore"
)

// Events of the life cycle of topics.
type (
	// TopicOpened reports a topic that the engine found at the start.
	TopicOpened struct{ Topic metastore.Topic }
	// TopicAltered reports settings that are durable and about to be in effect.
	TopicAltered struct{ Topic metastore.Topic }
	// TopicDeleted reports a topic that is durably gone. Its partitions are closed a little later.
	TopicDeleted struct {
		Name        string
		Incarnation base.Incarnation
	}
	// TopicPurged reports that a topic's name durably belongs to a new incarnation. The partitions
	// of the old one are closed a little later.
	TopicPurged struct {
		Old   base.Incarnation // incarnation
		Topic metastore.Topic
	}
	// RetireFailed reports that the directory of an ended incarnation could not be set aside, or
	// that its successor's directory could not be moved to its place. The engine serves nothing
	// from the old directory, and retries.
	RetireFailed struct {
		Name        string
		Incarnation base.Incarnation
		Err         error
	}
	// SetAside reports that a directory in topics/ was renamed and belongs to no topic any more.
	SetAside struct{ Name, Stale string }
	// DirectoryKept reports a directory in topics/ that belongs to no topic and may hold messages,
	// because the metastore may be older than it. Each start reports it again. When the metastore
	// has the topic again, the next start uses the directory again. Otherwise the operator decides,
	// and removes it.
	DirectoryKept struct {
		Name        string           // the name that it had
		Path        string           // its present path, below the data directory
		Incarnation base.Incarnation // empty: not known
	}
	// PartitionKept reports a directory with data beyond the partition count of its topic. Path is
	// below the data directory.
	PartitionKept struct{ Path string }
	// StaleRemoved reports that a directory which was set aside has been removed.
	StaleRemoved struct{ Stale string }
	// Tidied reports that the cleaner has ended its work on a directory.
	Tidied struct{ Name string }
	// TidyFailed reports that a directory could not be removed, or not be moved to its place. The
	// engine retries.
	TidyFailed struct {
		Name string
		Err  error
	}
	// ChangePending reports that the outcome of some changes of topics is still unknown: the
	// metastore's leader was lost in the middle of them. The engine asks again.
	ChangePending struct{ Err error }
	// LimitsSet reports new caps of a lease table.
	LimitsSet struct {
		Key                        base.Key
		MaxInFlight, MaxAckedAhead int
	}
	// OpenFailed reports a commit that could not open its partition's log.
	OpenFailed struct {
		Key base.Key
		Err error
	}
	// OpenRefused reports a partition that was retired while a task waited to open it (COM-51).
	OpenRefused struct {
		Key         base.Key
		Incarnation base.Incarnation
	}
	// ReportedLate reports an ack whose lease table was dropped before the report to the committer
	// (INF-39).
	ReportedLate struct{ Key base.Key }
	// LeaseTableDropped reports that the lease table of a partition was dropped from memory.
	LeaseTableDropped struct {
		Key         base.Key
		Incarnation base.Incarnation
		Why         Drop
	}
)

// Drop is the reason why a lease table was dropped.
type Drop uint8

// The reasons.
const (
	DropRetired Drop = iota // its incarnation ended
	DropIdle                // the partition was idle; the next use seeds the table from its files
	DropLeft                // another node owns the partition now
)

func (TopicOpened) IsEvent()       {}
func (TopicAltered) IsEvent()      {}
func (TopicDeleted) IsEvent()      {}
func (TopicPurged) IsEvent()       {}
func (RetireFailed) IsEvent()      {}
func (SetAside) IsEvent()          {}
func (DirectoryKept) IsEvent()     {}
func (PartitionKept) IsEvent()     {}
func (StaleRemoved) IsEvent()      {}
func (Tidied) IsEvent()            {}
func (TidyFailed) IsEvent()        {}
func (ChangePending) IsEvent()     {}
func (LeaseTableDropped) IsEvent() {}
func (LimitsSet) IsEvent()         {}
func (OpenFailed) IsEvent()        {}
func (OpenRefused) IsEvent()       {}
func (ReportedLate) IsEvent()      {}
