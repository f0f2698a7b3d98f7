package report

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/dustin/go-humanize/english"
)

// rank is an entry's claim to a line in the story.
type rank int

const (
	unrelated rank = iota // never in the story
	nearby                // in the story if little lies between it and one of the message's own
	turning               // a fault, a restart or a change of leader where the message is
	own                   // about the message itself
)

func (r rank) when(related bool) rank {
	if related {
		return r
	}
	return unrelated
}

// Limits on the lines of a story.
const (
	maxOwn     = 50
	maxTurning = 24
	maxNearby  = 16
	maxPrelude = 4 // before the produce
)

// Story is what happened to the message that a failure is about.
type Story struct {
	Title   string
	Entries []Entry  // the last is the failure
	Copies  []string // where each message is at the end
	Folded  string   // says what is left out
}

// Story picks from the trace of a failing run the message's own events, the faults that touched its
// nodes, and whatever else happened closest to those events or to the failure.
func (r *Recording) Story() Story {
	f := r.Focus()
	list := slices.DeleteFunc(r.entries(f), func(e Entry) bool { return e.rank == unrelated })
	list = dropRepeats(fromProduce(joinLinks(list)))
	list = keepClosest(list, nearby, maxNearby)
	list = keepClosest(list, turning, maxTurning)
	list = keepEnds(list)
	for i := range list {
		list[i].Who = actor(list[i])
	}
	failure := f.Invariant + " is violated"
	if f.Invariant == "panic" || f.Invariant == "failure" { // these name no rule
		failure = "the run fails"
	}
	return Story{
		Title:   f.subject.title(),
		Entries: append(list, Entry{At: r.End, Who: "check", Kind: "failure", Text: failure}),
		Copies:  r.follow(f.subject.messages).atEnd,
		Folded: fmt.Sprintf("The whole run has %s, %s and %s.",
			english.Plural(len(r.Events), "event", ""), english.Plural(len(r.Disk), "file call", ""),
			english.Plural(int(r.Result.Stats.Starved), "scheduler delay", "")),
	}
}

func (s *subject) title() string {
	switch {
	case len(s.messages) == 0:
		return "The last events (the check names no message)"
	case s.guessed:
		return fmt.Sprintf("The story of message %d, the last one involved", s.messages[0])
	case len(s.messages) == 1:
		return fmt.Sprint("The story of message ", s.messages[0])
	}
	return fmt.Sprintf("The story of messages %d and %d", s.messages[0], s.messages[1])
}

// nodeOf returns the node in the name of a task, or "" for one outside the nodes.
func nodeOf(task string) string {
	process, _, _ := strings.Cut(task, "/")
	return aboutNode.FindString(process)
}

// actor returns the node at which an entry happened, or else who caused it.
func actor(e Entry) string {
	if e.Kind == "client" {
		return cmp.Or(nodeOf(e.Who), "client")
	}
	return nodeOf(e.Who)
}

func isOwn(e Entry) bool { return e.rank == own }

// fromProduce drops what precedes the message, except for the last few turning points.
func fromProduce(list []Entry) []Entry {
	first := slices.IndexFunc(list, isOwn)
	if first < 0 {
		return list
	}
	var prelude []Entry
	for _, e := range list[:first] {
		if e.beginsStep { // each begins with all faults healed
			prelude = nil
		}
		if e.lasts {
			prelude = append(prelude, e)
		}
	}
	return append(prelude[max(0, len(prelude)-maxPrelude):], list[first:]...)
}

// joinLinks puts the links that are cut or reopened at one instant on one line.
func joinLinks(list []Entry) (joined []Entry) {
	for _, e := range list {
		link := linkChange.FindStringSubmatch(e.Text)
		last := len(joined) - 1
		if link != nil && last >= 0 && joined[last].At == e.At && strings.HasPrefix(joined[last].Text, link[1]) {
			joined[last].Text += ", " + link[2]
		} else {
			joined = append(joined, e)
		}
	}
	return joined
}

// dropRepeats keeps the first and the last of a node's similar entries between two of the message's
// own, and no event that says nothing new. Retries and polls would otherwise fill the story.
func dropRepeats(list []Entry) []Entry {
	seen := map[string][]int{}
	said := map[string]string{} // the latest text of each shape, since the latest fault or leader
	for i, e := range list {
		if e.lasts {
			clear(said)
		}
		if e.rank == own || e.lasts {
			clear(seen)
			continue
		}
		shape := actor(e) + strings.Map(noDigits, e.Text)
		if e.Kind == "engine" && said[shape] == e.Text {
			list[i].rank = unrelated
			continue
		}
		said[shape] = e.Text
		if earlier := seen[shape]; len(earlier) > 1 {
			list[earlier[len(earlier)-1]].rank = unrelated
			list[i].Text += fmt.Sprintf(" (the last of %d like this)", len(earlier)+1)
		}
		seen[shape] = append(seen[shape], i)
	}
	return slices.DeleteFunc(list, func(e Entry) bool { return e.rank == unrelated })
}

// keepClosest keeps at most limit entries of a rank: those closest to one of the message's own, or
// to the failure. Of two that are equally close, it prefers the later.
func keepClosest(list []Entry, of rank, limit int) []Entry {
	distance := make([]int, len(list))
	var candidates []int
	next := len(list)
	for i, e := range slices.Backward(list) {
		if e.rank == own {
			next = i
		} else if e.rank == of {
			candidates = append(candidates, i)
		}
		distance[i] = min(next-i, (len(list)-i)/2) // the failure counts double
	}
	for i := 1; i < len(list); i++ {
		distance[i] = min(distance[i], distance[i-1]+1)
	}
	slices.SortStableFunc(candidates, func(a, b int) int { return distance[a] - distance[b] })
	for _, i := range candidates[min(limit, len(candidates)):] {
		list[i].rank = unrelated
	}
	return slices.DeleteFunc(list, func(e Entry) bool { return e.rank == unrelated })
}

// keepEnds cuts the middle out of the story of a message with a very long life.
func keepEnds(list []Entry) []Entry {
	var owned []int
	for i, e := range list {
		if e.rank == own {
			owned = append(owned, i)
		}
	}
	if len(owned) <= maxOwn {
		return list
	}
	from, to := owned[maxOwn/2], owned[len(owned)-maxOwn/2]
	cut := Entry{At: list[from].At, Kind: "engine", Text: "… " + english.Plural(to-from, "more line", "")}
	return slices.Replace(list, from, to, cut)
}
