package backup

import (
	"hash/maphash"
	"slices"

	"narad/internal/record"
	"narad/server/backup/messagefile"
)

// sharedIDs finds the lines of a file that deduplication could take for repeats of each other. They
// are different jobs, perhaps because it did not reach back far enough when they were produced. It
// counts the lines that are still to come for each dedupHash that has several.
type sharedIDs map[uint64]int

func sharedAmong(hashes []uint64) sharedIDs {
	slices.Sort(hashes)
	shared := sharedIDs{}
	for i := 1; i < len(hashes); i++ {
		if h := hashes[i]; h == hashes[i-1] {
			shared[h] = max(shared[h], 1) + 1
		}
	}
	return shared
}

// isLast reports whether a line is idempotent, and no later one is like it. It must be called once
// for each line, in order.
func (s sharedIDs) isLast(line *messagefile.Line) bool {
	if line.Dedup == nil {
		return false
	}
	h := dedupHash(line)
	if s[h] > 1 {
		s[h]--
		return false
	}
	return true
}

// dedupHash covers all that a repeat shares with the message of an idempotent line.
func dedupHash(line *messagefile.Line) uint64 {
	type identity struct {
		hash, key string
		partition int64
	}
	id := identity{hash: string(line.Dedup.Hash), partition: line.Dedup.Partition}
	if id.partition != record.HashOnly {
		id.key = line.Key + string(line.KeyBase64)
	}
	return maphash.Comparable(hashSeed, id)
}
