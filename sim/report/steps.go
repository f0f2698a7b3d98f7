package report

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize/english"

	"narad/env"
)

// step is one sentence of the summary.
type step struct {
	At, Who, Text, Kind string
	Raw                 float64
	Needed              string

	task int64
	core bool
	last env.Instant // time of the last entry in the step
}

// maxStepGap is the longest gap between two entries of one task that share a step.
const maxStepGap = env.Instant(time.Millisecond)

// maxSteps bounds the steps of the summary.
const maxSteps = 14

// steps summarizes the trace in a few sentences, each covering a call and its effects, a task and
// its actions, or a fault.
func (s *sequencer) steps(trace []Entry) (list []step) {
	byCall := map[int64]int{} // for each task that serves a call: the step of that call
	for _, e := range trace {
		if (e.minor && e.Kind != "fault") || e.Kind == "failure" {
			continue
		}
		if at, ok := byCall[e.task]; ok && (e.Kind == "engine" || e.Kind == "disk") {
			list[at].add(e)
			continue
		}
		if n := len(list) - 1; n >= 0 && e.Kind != "client" && e.task != 0 {
			sameWork := list[n].task == e.task && list[n].Kind == e.Kind
			if sameWork && e.At-list[n].last < maxStepGap {
				list[n].add(e)
				continue
			}
		}
		st := step{
			At:   clock(e.At),
			Raw:  seconds(e.At),
			Kind: e.Kind,
			Who:  e.Who,
			Text: e.Text,
			task: e.task,
			last: e.At,
			core: e.core || e.Kind == "fault",
		}
		switch e.Kind {
		case "client":
			st.Who = clientName(e.Who)
			st.Needed = s.needed(e)
			if e.task != 0 {
				byCall[e.task] = len(list)
			}
		case "engine", "disk":
			st.Who = role(e.Who)
		}
		list = append(list, st)
	}
	return fewSteps(list)
}

// add appends another entry of the same task.
func (s *step) add(e Entry) {
	if strings.Count(s.Text, ";") < 4 {
		s.Text += "; " + e.Text
	}
	s.core, s.last = s.core || e.core, e.At
}

// fewSteps drops the steps before the first one about the failure. If the list is still too long,
// it drops unrelated steps and then elides the middle.
func fewSteps(list []step) []step {
	list = list[max(0, slices.IndexFunc(list, func(s step) bool { return s.core })):]
	if len(list) > maxSteps {
		core := slices.DeleteFunc(slices.Clone(list), func(s step) bool { return !s.core })
		if len(core) >= 3 {
			list = core
		}
	}
	if n := len(list) - maxSteps; n > 0 {
		const head = maxSteps / 4
		gone := step{
			Text: fmt.Sprintf("… %s, see below", english.Plural(n+1, "more step", "")),
			Kind: "more",
		}
		list = slices.Concat(list[:head], []step{gone}, list[head+n+1:])
	}
	return list
}
