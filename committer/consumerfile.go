package committer

import "narad/env/vfs"

// consumerFile is the state that the committer keeps for a partition from its prime to its Forget.
// It belongs to the task while the partition is the current one. Committer.mu guards each change of
// fields that others read: roles, handle, gone.
type consumerFile struct {
	key      Key
	path     string
	turn     int
	identity uint64
	dir      vfs.ID // directory that the prime had open
	file     vfs.ID // consumer.ahead in it
	roles
	handle    vfs.File // nil: not open
	abandoned bool     // nothing is written until the next Forget
	// unflushed means that the device of the file must flush its cache before the prime counts. No
	// window may be written until then.
	unflushed bool
	// unnamed means that consumer.offset was replaced but the sync of its name failed. So it must
	// be replaced once more.
	unnamed bool
	// confirmed means that the descriptor was opened, and its identity checked, after the last
	// writeout. The next writeout need not check again.
	confirmed bool
	missed    bool // acks were skipped because the partition was abandoned
	gone      bool // forgotten: not in schedule.files any more

	dirty     bool   // in schedule.dirty
	pending   bool   // in schedule.pending
	behind    bool   // in schedule.behind
	lastWrite uint64 // order of writes, for eviction
	// offered is the value of lastWrite in its entry in schedule.evictions; 0: it has none.
	offered uint64
	ticked  uint64 // number of the last tick that counted it
}

// evictable reports whether the descriptor of p may be closed for another one.
func (p *consumerFile) evictable() bool { return p.handle != nil && p.idle() && !p.gone }
