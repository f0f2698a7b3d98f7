package metastore

// RestoreLog is the topic in which a restore keeps its progress. While it exists, the cluster
// accepts only the messages of the backup, because a new one would overtake the older ones of its
// key, in its topic or in a child, and would not be checked against the schemas, which come last.
const RestoreLog = "narad-restore-in-progress"

// IsRestoring reports whether a restore from a backup has begun and not finished.
func (s *State) IsRestoring() bool {
	_, found := s.Topic(RestoreLog)
	return found
}
