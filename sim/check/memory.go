package check

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"sync"

	"narad/internal/base"
	"narad/internal/metastore"
)

// This file checks that a node leaks no memory (INV-32).
//
// A leak of one entry per topic or request is too small to break a simulation. So after the drain,
// the checker walks the node's data structures by reflection. Every map must be empty, unless it is
// listed here, and nothing may refer to a removed topic. Reflection also covers the maps that are
// added later: if a new one fails this check, either delete its entries or list it with its reason.

// lastingMaps may have entries in a drained node. Every other map must be empty.
var lastingMaps = []string{
	// By topic or partition.
	"committer.schedule.files", "consume.keeper.byTopic", "dispatch.Dispatcher.queues",
	"engine.catalog.topics", "partition.queueStates.byKey",
	"move.leftovers.topics", "topicdir.Tree.lists", "topicdir.list.Partitions",
	"committer.schedule.suspect", "topicdir.Tree.quarantinedNames", "topicdir.Tree.unidentified",
	"entry.Witness.Extents",
	openLeftovers,
	// By message or run file. A message can arrive late, or return because its ack was lost.
	"ledger.Ledger.errors", "ledger.Ledger.leases", "ledger.Ledger.open", "ledger.State.Errors",
	"ledger.State.Leases", "partition.replica.fetched",
	// By key with a weight.
	"ledger.Fairness.Weights",
	// By peer, group or source.
	"cluster.Status.Silence", "cluster.ackQueues.byRoute", "cluster.controller.members",
	"cluster.moveTracker.reports", "partition.replicas.byNumber", "partition.tenure.copying",
	"group.replica.contacts", "rpc.Endpoint.inbound", "rpc.Endpoint.links",
	"rpc.Endpoint.refusals", "rpc.Endpoint.timeouts", "cluster.moveTracker.routes",
	"consume.batchLimits.byOwner", "consume.backlogs.byOwner", "partition.flush.goals",
	"skew.Reference.AheadMs", "group.group.standings",
	// By kind of warning.
	"partition.dedupReports.quietUntil",
}

// unsearched lists the fields that the search skips, because they may keep stale entries.
var unsearched = []string{
	// Bounded, and tidied when they are next used.
	"committer.evictionHeap.entries", "consume.routes.byTopic", "partition.replicaGroup.members",
	"rpc.undos.old", "rpc.undos.young",
	// The last one used.
	"dispatch.logReader.like", "engine.router.last",
	// An ID for each directory that could not be marked stale, or is kept for an operator.
	"topicdir.Tree.gone", "topicdir.Tree.quarantined",
}

// Remembered describes something that a drained node should have forgotten, or returns "": an entry
// of a map that is not in lastingMaps, or a mention of an incarnation that is not among topics.
// root is the node's engine, or the value that contains it. No task of the node may be running.
func Remembered(root any, topics []metastore.Topic) string {
	s := search{live: map[string]bool{"": true}, seen: map[visit]bool{}}
	for _, t := range topics {
		s.live[string(t.ID)] = true
	}
	s.visit(reflect.ValueOf(root))
	if len(s.found) == 0 {
		return ""
	}
	return slices.Min(s.found)
}

// search visits all that can be reached through Narad's own types. It cannot see into closures.
type search struct {
	live   map[string]bool // incarnations
	seen   map[visit]bool
	fields []string // from the root to the current value
	found  []string
}

type visit struct {
	at uintptr
	t  reflect.Type
}

func (s *search) visit(v reflect.Value) {
	switch v.Kind() {
	case reflect.String:
		if v.Type() == reflect.TypeFor[base.Incarnation]() && !s.live[v.String()] {
			s.found = append(s.found, fmt.Sprint("a removed topic, at ", s.fields))
		}
	case reflect.Interface:
		s.visit(v.Elem())
	case reflect.Pointer:
		if at := (visit{v.Pointer(), v.Type()}); !s.seen[at] {
			s.seen[at] = true
			s.visit(v.Elem())
		}
	case reflect.Slice, reflect.Array:
		isNumber := v.Type().Elem().Kind() <= reflect.Complex128
		if v.Len() == 0 || isNumber {
			return
		}
		for i := range v.Len() {
			s.visit(v.Index(i))
		}
	case reflect.Map:
		s.visitMap(v)
	case reflect.Struct:
		s.visitStruct(v)
	}
}

// openLeftovers keeps a topic that has a quarantined copy until an operator removes that copy.
const openLeftovers = "move.leftovers.open"

func (s *search) visitMap(v reflect.Value) {
	if v.Len() == 0 {
		return
	}
	name := s.fields[len(s.fields)-1]
	if !slices.Contains(lastingMaps, name) {
		s.found = append(s.found, "entries in "+name)
	}
	for entry := v.MapRange(); entry.Next(); { // order-free: the findings are sorted
		if name == openLeftovers && entry.Value().Elem().FieldByName("quarantined").Len() == 0 {
			s.found = append(s.found, "a topic without a quarantined copy in "+name)
		}
		s.visit(entry.Key())
		s.visit(entry.Value())
	}
}

func (s *search) visitStruct(v reflect.Value) {
	t := v.Type()
	if t.PkgPath() == "sync/atomic" && strings.HasPrefix(t.Name(), "Pointer[") {
		target := t.Field(0).Type.Elem().Elem() // the field is a [0]*T
		s.visit(reflect.NewAt(target, v.FieldByName("v").UnsafePointer()))
		return
	}
	for i, name := range fieldNames(t) {
		if name == "" {
			continue
		}
		s.fields = append(s.fields, name)
		s.visit(v.Field(i))
		s.fields = s.fields[:len(s.fields)-1]
	}
}

// namesByType caches fieldNames.
var namesByType sync.Map

// fieldNames returns the qualified names of a struct's fields, with "" for the unsearched ones.
func fieldNames(t reflect.Type) []string {
	if names, ok := namesByType.Load(t); ok {
		return names.([]string)
	}
	names := make([]string, t.NumField())
	for i := range names {
		name := t.String() + "." + t.Field(i).Name
		if isSearched(t) && !slices.Contains(unsearched, name) {
			names[i] = name
		}
	}
	namesByType.Store(t, names)
	return names
}

// isSearched leaves out libraries, the simulator, and the metastore's states, of which a task may
// keep the last one that it has seen.
func isSearched(t reflect.Type) bool {
	pkg, own := strings.CutPrefix(t.PkgPath(), "narad/")
	switch top, _, _ := strings.Cut(pkg, "/"); {
	case top == "sim", top == "env":
		return false
	case pkg == "internal/metastore":
		return t.Name() == "Topic" || t.Name() == "PartitionEpoch"
	}
	return own || pkg == ""
}
