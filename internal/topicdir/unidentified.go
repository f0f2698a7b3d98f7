package topicdir

import "narad/internal/base"

// A directory is unidentified while the tree cannot tell whose it is: the start failed to examine
// it, or it is not the directory that the metastore expects. It may be newer than the metastore. So
// the engine discards no message that may belong to it.

// Unidentified notes that topics/name may belong to another incarnation than its topic. If the
// topic is deleted, the directory of any other incarnation is kept.
func (t *Tree) Unidentified(name string) {
	t.postpone(name, func(id base.Incarnation) bool { return id != "" })
}

// Identified notes that topics/name belongs to its topic, or is gone.
func (t *Tree) Identified(name string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.unidentified, name)
}

// postpone leaves a question to the next [Tree.Tidy] of a directory.
func (t *Tree) postpone(name string, addressed Addressed) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.unidentified[name] = addressed
}

func (t *Tree) postponed(name string) Addressed {
	t.mu.Lock()
	defer t.mu.Unlock()
	if addressed := t.unidentified[name]; addressed != nil {
		return addressed
	}
	return Nobody
}

// MayKeep reports whether the directory of an incarnation is kept, or may be an unidentified one.
// It needs no lock.
func (t *Tree) MayKeep(topic string, id base.Incarnation) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	next, kept := topic+nextMark+string(id), keptMark+string(id)
	return t.kept[id] || t.unidentified[topic] != nil || t.unidentified[topic+kept] != nil ||
		t.unidentified[next] != nil || t.unidentified[next+kept] != nil
}
