package metastore

// Marks say where a topic comes from. They are not settings.
type Marks struct {
	// Unconsumed and Spare are how releases below level 26 recorded the use of a topic. This one
	// never sets them, and no decision depends on them. It must still change them exactly as those
	// did, because it replays their logs, and rejects a purge whose record differs from its own.
	Unconsumed bool `json:"unconsumed,omitempty"`
	Spare      bool `json:"spare,omitempty"`

	// BackupMs is the time of the backup from which the topic was restored, or 0.
	BackupMs int64 `json:"backup_ms,omitempty"`

	// Declared says which topic file has last named each setting. Package declare has its form.
	Declared Labels `json:"declared,omitempty"`
}

// levelUnmarks is the feature level from which a dead-letter link clears the marks of its target.
// A log may have entries from before it, and they must replay as they were first applied.
const levelUnmarks = 23

// unmarkTarget is the effect of a dead-letter link on the marks of its target.
func (s *State) unmarkTarget(name string) {
	if e := s.entry(name); e != nil && (e.Unconsumed || e.Spare) && s.Knows(levelUnmarks) == nil {
		e = s.editEntry(name)
		e.Unconsumed, e.Spare = false, false
	}
}
