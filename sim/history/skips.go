package history

// A check cannot judge a claim if the history leaves a legal explanation for whatever Narad may
// have done. Such a claim is counted as skipped, so that the number of judged ones says how much a
// verdict is worth. Unlike a waiver, a skip stands for nothing in the guarantees.

// lack says what keeps a claim from being judged. The zero value is nothing.
type lack string

const (
	lacksDrain       lack = "no drain follows its produce"
	lacksSource      lack = "it may have come from another topic"
	lacksWindow      lack = "its ID may have been forgotten"
	lacksAcceptance  lack = "no response says when it was stored"
	lacksFirstCopy   lack = "it may be a second copy"
	lacksIncarnation lack = "its parent was purged, and the produce names no incarnation"
	lacksIsolation   lack = "a crash may have been forgiven"
	lacksLeaseEnd    lack = "a change of visibility may have revived its lease"
	lacksLiveLease   lack = "its lease may have ended at once"
	lacksLimit       lack = "its limit was being changed"
	lacksSize        lack = "its topic's size is not known"
	lacksMeasurement lack = "its node may not have measured the topic yet"
	lacksCompletion  lack = "the history is not complete"
	lacksDueTime     lack = "a message may have been due, or not yet"
	lacksCandidates  lack = "too many messages were due to try them all"
	lacksClocks      lack = "the nodes' clocks are not known"
	lacksSearch      lack = "the search has reported a gap"
	lacksFate        lack = "more than one thing may have become of it"
)

// when returns l if the condition holds, and otherwise no lack.
func (l lack) when(condition bool) lack {
	if condition {
		return l
	}
	return ""
}

// skip counts a claim that is not judged.
func (j *judge) skip(p Promise, l lack) { addTo(&j.tally[p].Skipped, string(l), 1) }
