package disk

// namespace holds the names that survive: the directories that differ from their durable state, and
// every inode that can be reached from the root.
type namespace struct {
	changed []changedDir
	nodes   []*inode // reachable, by number
	parents []Ino    // the parent of each directory in nodes
	// for each file with hard links, the number of names beyond the first
	aliases map[Ino]int32
	reach   []bool   // scratch, one entry for each slot of the table
	parent  []Ino    // scratch
	stack   []*inode // scratch
}

type changedDir struct {
	dir     Ino
	entries []dirent
}

// entries returns the entries of a directory.
func (s *namespace) entries(n *inode) []dirent {
	for i := range s.changed {
		if s.changed[i].dir == n.ino {
			return s.changed[i].entries
		}
	}
	return n.durable
}

// change returns a directory's entries for modification.
func (s *namespace) change(d *Disk, dir Ino) *[]dirent {
	for i := range s.changed {
		if s.changed[i].dir == dir {
			return &s.changed[i].entries
		}
	}
	if len(s.changed) < cap(s.changed) {
		s.changed = s.changed[:len(s.changed)+1]
	} else {
		s.changed = append(s.changed, changedDir{})
	}
	c := &s.changed[len(s.changed)-1]
	c.dir = dir
	c.entries = append(c.entries[:0], d.node(dir).durable...)
	return &c.entries
}

// spread computes the namespace that results when the operations in ops survive.
func (d *Disk) spread(s *namespace, ops []bool) {
	s.changed = s.changed[:0]
	for i := range ops {
		if !ops[i] {
			continue
		}
		op := &d.pending[i]
		switch op.kind {
		case opLink:
			set(s.change(d, op.dir), op.name, op.ino)
		case opUnlink:
			remove(s.change(d, op.dir), op.name)
		case opRename:
			remove(s.change(d, op.dir), op.name)
			set(s.change(d, op.toDir), op.toName, op.ino)
		}
	}
	s.visit(d)
}

// visit finds every inode that can be reached from the root.
func (s *namespace) visit(d *Disk) {
	s.reach = resized(s.reach, len(d.table))
	clear(s.reach)
	s.aliases = nil
	s.parent = resized(s.parent, len(d.table))
	s.stack = append(s.stack[:0], d.node(rootIno))
	at := d.find(rootIno)
	s.reach[at] = true
	s.parent[at] = rootIno
	for len(s.stack) > 0 {
		dir := s.stack[len(s.stack)-1]
		s.stack = s.stack[:len(s.stack)-1]
		for _, e := range s.entries(dir) {
			at := d.find(e.ino)
			if s.reach[at] { // a second name: a hard link
				if s.aliases == nil {
					s.aliases = map[Ino]int32{}
				}
				s.aliases[e.ino]++
			}
			s.reach[at] = true
			s.parent[at] = dir.ino
			if n := d.table[at].node; n.dir {
				s.stack = append(s.stack, n)
			}
		}
	}

	s.nodes, s.parents = s.nodes[:0], s.parents[:0]
	for i := range d.table {
		if s.reach[i] {
			s.nodes = append(s.nodes, d.table[i].node)
			s.parents = append(s.parents, s.parent[i])
		}
	}
}
