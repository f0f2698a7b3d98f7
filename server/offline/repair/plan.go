// Package repair makes a stopped node accept a loss that it would otherwise refuse to run with.
//
// This package is not a stable API.
//
// Package inspect finds the damage. Each repair changes only the files that prove the loss, such as
// a log's bounds or one entry of the clean mark, and deletes no message. An interrupted repair
// leaves some of that proof in place, so the next plan includes the rest.
package repair

import (
	"fmt"
	"path"
	"slices"
	"strings"

	"narad/committer"
	"narad/engine/ledger"
	"narad/engine/topicdir"
	"narad/env/vfs"
	"narad/internal/base"
	"narad/internal/metastore"
	"narad/internal/statefile"
	"narad/segment"
	"narad/server/offline/inspect"
)

// Step is one repair.
type Step struct {
	Findings []inspect.Finding
	Path     string       // what it repairs, relative to the data directory
	GivesUp  string       // completes "Gives up: "
	Apply    func() error // durable once it returns nil
}

// Is reports whether two steps make the same repair.
func (s Step) Is(other Step) bool { return s.Path == other.Path && s.GivesUp == other.GivesUp }

// Plan returns the repairs for a report on the data directory root, and the damage that they leave.
// The caller must hold the directory's lock from before the report until the last step. Damage can
// hide other damage, so it should then plan again.
func Plan(root vfs.Dir, report *inspect.Report) (steps []Step, left []inspect.Finding) {
	p := planner{files{root}, report}
	for _, f := range report.Findings {
		if f.Severity != inspect.SeverityDamage && f.Severity != inspect.SeverityUnread {
			continue
		}
		step := p.stepFor(f)
		if step.Apply == nil {
			left = append(left, f)
			continue
		}
		at := slices.IndexFunc(steps, step.Is)
		if at < 0 {
			at = len(steps)
			steps = append(steps, step)
		}
		steps[at].Findings = append(steps[at].Findings, f)
	}
	return steps, left
}

// planner's methods return the zero Step for damage that they must leave alone.
type planner struct {
	files
	report *inspect.Report
}

func (p planner) stepFor(f inspect.Finding) Step {
	switch f.Repair {
	case inspect.CreateWAL, inspect.ForgetSpillLogs, inspect.AcceptWALExtent, inspect.CreateWALSegment,
		inspect.RewindWAL, inspect.KeepWALTail:
		return p.walStep(f)
	case inspect.CreateTopics:
		return p.missingTopicsStep()
	case inspect.RewriteIncarnation, inspect.CreatePartitions, inspect.AcceptLog, inspect.QuarantineLedger:
		return p.topicStep(f)
	case inspect.RemoveList:
		return Step{
			Path:    f.File,
			GivesUp: "any partition of this topic whose directory is missing. It starts empty.",
			Apply:   func() error { return p.remove(f.File) },
		}
	case inspect.AcceptMetastore:
		return Step{
			Path: f.File,
			GivesUp: "the later changes to topics and users. " +
				`Unknown topics are quarantined, and "narad salvage" reads them.`,
			Apply: func() error { return p.editMark(func(m *statefile.CleanMark) { m.Metastore = 0 }) },
		}
	}
	return Step{}
}

// walStep repairs the ingress WAL or a spill log.
func (p planner) walStep(f inspect.Finding) Step {
	step := Step{Path: f.File, GivesUp: "the missing messages that had not reached their partitions."}
	n, dir := p.node(f.File), path.Dir(f.File)
	switch f.Repair {
	case inspect.CreateWAL:
		step.Path, step.Apply = statefile.WALDir, p.createWAL
	case inspect.ForgetSpillLogs:
		step.Apply = p.forgetMissingSpillLogs
	case inspect.AcceptWALExtent:
		step.Apply = func() error { return p.acceptExtent(f.File, n.Ingress.Next) }
	case inspect.CreateWALSegment:
		step.Apply = func() error { return p.createSegment(dir, n.WAL.Next) }
	case inspect.RewindWAL:
		step.Path = dir
		step.GivesUp = "any messages that were accepted after the checkpoint."
		step.Apply = func() error { return p.rewind(dir, *p.node(dir).Ingress.Checkpoint) }
	case inspect.KeepWALTail:
		// Findings come in the order of their bytes, and a step keeps its first Apply.
		step.GivesUp = "the messages from the damage to the end of this file. " +
			"Their bytes are kept in a .lost file."
		step.Apply = func() error { return p.keepTail(f.File, f.Offset) }
	}
	return step
}

// topicStep needs the metastore, which alone shows that a topic is current and not replicated.
func (p planner) topicStep(f inspect.Finding) Step {
	names := strings.Split(f.File, "/")
	if len(names) < 2 || names[0] != topicdir.Name {
		return Step{}
	}
	topic, known := p.report.Topics[names[1]]
	if !known {
		return Step{}
	}
	if f.Repair == inspect.RewriteIncarnation {
		return p.incarnationStep(topic)
	}
	if p.node(topicdir.Path(topic.Name)).ID != topic.ID {
		return Step{} // intact files look damaged if they are checked against the wrong ID
	}
	if f.Repair == inspect.CreatePartitions {
		return p.missingPartitionsStep(topic)
	}
	return p.partitionStep(f.Repair, topic, path.Join(names[:3]...))
}

// partitionStep repairs the log or the ledger of the partition in dir.
func (p planner) partitionStep(repair inspect.Repair, topic metastore.Topic, dir string) Step {
	index, _ := topicdir.ParsePartition(path.Base(dir))
	identity := topicdir.Identity(topic.ID, index)
	if _, foreign := p.checkBounds(dir, identity); foreign && !p.hasAcksOf(dir, identity) {
		return Step{} // the whole directory may be in the wrong place
	}
	switch repair {
	case inspect.AcceptLog:
		return Step{
			Path:    dir,
			GivesUp: "the messages that this partition's files lack. It serves the rest.",
			Apply:   func() error { return p.acceptLog(dir, topic.ID, index) },
		}
	case inspect.QuarantineLedger:
		return Step{
			Path:    path.Join(dir, ledger.JournalName),
			GivesUp: ledgerCost(p.node(dir)),
			Apply:   func() error { return p.in(dir, ledger.Quarantine) },
		}
	}
	return Step{}
}

// ledgerCost says what a partition delivers without its ledger.
func ledgerCost(partition *inspect.Node) string {
	from, count := partition.OpenWithoutLedger()
	if count == 0 {
		return "nothing, because all its messages are settled."
	}
	return fmt.Sprintf("acks, failure counts and backoffs, but no message or delay. "+
		"Up to %d messages, at offsets %d to %d, will be delivered, even if they were acked.",
		count, from, partition.Partition.HighWatermark-1)
}

// missingTopicsStep gives each topic that has no directory an empty one. The next plan adds the
// incarnation file, and the one after that the partitions.
func (p planner) missingTopicsStep() Step {
	names := slices.DeleteFunc(slices.Clone(p.node(topicdir.Name).Missing), func(name string) bool {
		topic := p.report.Topics[name]
		return topic.Replicated() || p.isMoved(topic)
	})
	if len(names) == 0 {
		return Step{}
	}
	return Step{
		Path:    topicdir.Name,
		GivesUp: "this node's messages of " + strings.Join(names, ", ") + ".",
		Apply:   func() error { return p.createDirs(topicdir.Name, names) },
	}
}

// missingPartitionsStep creates a topic's missing partitions, unless they may be under other names.
func (p planner) missingPartitionsStep(topic metastore.Topic) Step {
	dir := topicdir.Path(topic.Name)
	n := p.node(dir)
	if _, foreign := p.checkAllBounds(topic); foreign {
		return Step{}
	}
	for _, sibling := range n.Children {
		c, isCopy := topicdir.ParseCopy(sibling.Name)
		isMissing := slices.Contains(n.Missing, topicdir.PartitionName(c.Partition))
		if isCopy && c.Kind != topicdir.Quarantined && isMissing {
			return Step{} // the next start completes the move
		}
	}
	return Step{
		Path:    dir,
		GivesUp: "the messages of " + strings.Join(n.Missing, ", ") + ", which will start empty.",
		Apply:   func() error { return p.createDirs(dir, n.Missing) },
	}
}

// isMoved reports whether a topic's directory has another name, which the next start corrects.
func (p planner) isMoved(topic metastore.Topic) bool {
	return slices.ContainsFunc(p.node(topicdir.Name).Children, func(sibling *inspect.Node) bool {
		_, isTopic := p.report.Topics[sibling.Name]
		return topicdir.ParseDir(sibling.Name, isTopic).ID == topic.ID
	})
}

// incarnationStep rewrites a topic's incarnation file, unless the directory may belong to another
// incarnation, whose messages must never be served.
func (p planner) incarnationStep(topic metastore.Topic) Step {
	dir := topicdir.Path(topic.Name)
	confirmed, foreign := p.checkAllBounds(topic)
	if foreign || p.isMoved(topic) {
		return Step{}
	}
	if namesAnother := p.node(dir).ID != ""; namesAnother && !confirmed {
		return Step{}
	}
	return Step{
		Path:    dir,
		GivesUp: "nothing. The file gets the ID " + string(topic.ID) + " from the metastore.",
		Apply:   func() error { return p.write(path.Join(dir, topicdir.IncarnationFile), []byte(topic.ID)) },
	}
}

// checkAllBounds is like checkBounds for any of a topic's partitions.
func (p planner) checkAllBounds(topic metastore.Topic) (anyOwn, anyForeign bool) {
	for i := range topic.Partitions {
		partition := topicdir.PartitionPath(base.Key{Topic: topic.Name, Partition: i})
		own, foreign := p.checkBounds(partition, topicdir.Identity(topic.ID, i))
		anyOwn, anyForeign = anyOwn || own, anyForeign || foreign
	}
	return anyOwn, anyForeign
}

// checkBounds reports whether the bounds in dir have the given identity or another. A missing or
// corrupt file has neither.
func (p planner) checkBounds(dir string, identity uint64) (own, foreign bool) {
	var b segment.StoredBounds
	_ = p.in(dir, func(dir vfs.Dir) error { // another node may have this partition
		b = segment.ReadBounds(dir)
		return nil
	})
	return b.Found && b.Identity == identity, b.Found && b.Identity != identity
}

// hasAcksOf reports whether the consumer state in dir has the given identity.
func (p planner) hasAcksOf(dir string, identity uint64) bool {
	var slots committer.Slots
	err := p.in(dir, func(dir vfs.Dir) (err error) {
		slots, err = committer.ReadSlots(dir, identity)
		return err
	})
	return err == nil && slots.Newest >= 0
}

// node returns the report's entry for the file of a finding, or for a directory above it.
func (p planner) node(file string) *inspect.Node {
	if file == "." {
		return p.report.Root
	}
	siblings := p.node(path.Dir(file)).Children
	named := func(n *inspect.Node) bool { return n.Name == path.Base(file) }
	return siblings[slices.IndexFunc(siblings, named)]
}
