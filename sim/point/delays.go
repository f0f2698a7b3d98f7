package point

import (
	"fmt"
	"strings"
)

// Delays is the set of work that may have to wait while a task is held at a point. The checks
// extend the deadlines of that work, and of no other.
type Delays uint8

const (
	// Caller is the request or the peer that the task is working for. Every point delays it, except
	// those that only background work reaches.
	Caller Delays = 1 << iota
	// Produces are all produces to the node, because they share its WAL.
	Produces
	// Partition is every request for a partition that the task is opening, closing or retiring.
	Partition
	// Retirement is the removal of the partition whose log the task is using.
	Retirement
	// Spills are those of the ledger in the directory of the task's last file call. The task is
	// such a spill, or has locked the directory's names, where a spill has to create a file.
	Spills
	// Changes are all changes to topics, because they run one at a time.
	Changes
)

// delaysByWord has the words of points.txt.
var delaysByWord = map[string]Delays{
	"nothing":    0,
	"caller":     Caller,
	"produces":   Caller | Produces,
	"partition":  Caller | Partition,
	"retirement": Caller | Retirement,
	"spills":     Caller | Spills,
	"changes":    Caller | Changes,
}

// Has reports whether d includes the given work.
func (d Delays) Has(work Delays) bool { return d&work != 0 }

// DelaysOf returns what a task that is held at the named point delays.
func DelaysOf(point string) (d Delays, _ error) {
	for line := range strings.Lines(list) {
		name, words, _ := split(line)
		if name != point {
			continue
		}
		for word := range strings.SplitSeq(words, " ") {
			work, known := delaysByWord[word]
			if !known {
				return 0, fmt.Errorf("point %q: %q is no kind of work", point, word)
			}
			d |= work
		}
		return d, nil
	}
	return 0, fmt.Errorf("there is no point %q", point)
}
