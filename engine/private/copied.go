package private

// Copied says how far the children of a fanout-only topic have got in one of its partitions.
type Copied struct {
	// All children have passed the offsets below Below. Those below From need no attention.
	From, Below int64
	// Has reports whether one of the children was given the record at an offset in that range.
	Has func(offset int64) bool
}
