package report

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"narad/engine/event"
	"narad/env"
	"narad/sim"
	"narad/sim/campaign"
	"narad/sim/scenario"
	"narad/sim/workload"
)

// The files causes*.go explain a run of a scenario that has violated nothing. A wrong explanation
// is worse than none, so every cause needs an event that shows it. A function that finds no such
// event returns "", and the explanation says so.

// Causes plays a run again, and returns a sentence for each message that came back, came twice,
// is a dead letter or did not come, and for each request that failed. It returns nothing for a run
// that a checker has ended, because its events may be what is wrong.
func Causes(played *scenario.Run) []string {
	if played.Err != nil {
		return nil
	}
	run := &scenario.Run{Scenario: played.Scenario, Seed: played.Seed, Nth: played.Nth}
	o := workload.Playing(run)
	o.Watch = &workload.Watch{Detailed: true}
	r := Record(campaign.Case{Seed: run.Seed}, o)
	switch {
	case run.Err != nil || run.Transcript() != played.Transcript():
		return []string{"No explanation: the replay took another course. This is a bug."}
	case len(r.Events) == maxLines || len(r.Disk) == maxLines:
		return []string{"No explanation: the run has too many events."}
	}

	h := newHistory(r, run)
	var sentences []string
	for _, st := range run.Steps {
		if res := run.Results[st]; res != nil {
			remarks := slices.Concat(h.failure(st, res), h.arrivals(st), h.absences(st, res))
			sentences = append(sentences, h.sentences(st, remarks)...)
		}
	}
	return sentences
}

// remark explains one part of a step's result.
type remark struct {
	subject string // a message's name, or a request
	what    string
	cause   string // "" if no event shows it
}

// maxAlike limits the sentences of a step that differ only in their numbers.
const maxAlike = 3

// sentences joins the remarks that have the same cause.
func (h *history) sentences(st *scenario.Step, remarks []remark) []string {
	var texts []string
	subjects := map[string][]string{} // by text
	alike := map[string][]string{}    // the first subject of each text, by the text's words
	for _, m := range remarks {
		text := m.what + ": " + cmp.Or(m.cause, "no event shows why"+h.faultsBefore(h.endOf(st)))
		if subjects[text] == nil {
			shape := strings.Map(noDigits, text)
			if alike[shape] = append(alike[shape], m.subject); len(alike[shape]) > maxAlike {
				text = m.what + ": the same kind of cause as for " + alike[shape][0]
			}
		}
		if subjects[text] == nil {
			texts = append(texts, text)
		}
		subjects[text] = append(subjects[text], m.subject)
	}
	for i, text := range texts {
		names := scenario.Abbreviate(subjects[text])
		if len(subjects[text]) > 1 {
			names = "each of " + names
		}
		texts[i] = fmt.Sprintf("line %d: %s %s", st.Line, names, text)
	}
	return texts
}

// failure explains the status of a step, unless that is ok.
func (h *history) failure(st *scenario.Step, res *scenario.Result) []remark {
	if res.Status == "" || res.Status == scenario.OK {
		return nil
	}
	m := remark{subject: "the " + st.Word, what: fmt.Sprintf("got %q", res.Status)}
	if st.Word == "topic" {
		m.subject = "the creation of " + st.Topic
	}
	i := slices.IndexFunc(res.Calls, func(c *scenario.Call) bool { return c.Status != scenario.OK })
	if st.Word == "drain" { // it works through errors
		i = len(res.Calls) - 1
	}
	if i < 0 { // a restart makes no call
		m.cause = cmp.Or(strings.Join(res.Refusals, "; "), h.startFailure(env.Instant(res.At), h.endOf(st)))
		if res.Status == scenario.Down {
			m.cause = "its nodes had left the cluster"
		}
		return []remark{m}
	}

	c, began := res.Calls[i], env.Instant(res.At)
	if i > 0 {
		began = res.Calls[i-1].End
	}
	m.cause = h.callFailure(c, began)
	if d := h.deliveryOf(c.Settled); d != nil {
		m.subject += " of " + h.run.Names[d.message]
		until := h.orderAt(c.End - 1) // the next step begins at c.End
		refused := first(d.lease.events, func(e Event, v event.HandleRefused) bool {
			return v.Handle == d.Handle && began <= e.At && e.At <= c.End
		})
		if refused != nil {
			until = refused.Order
		}
		switch end := h.follow(d.lease, until); {
		case c.Status == scenario.Gone && end.cause == "" && refused != nil && refused.Node != d.lease.Node:
			m.cause = fmt.Sprintf("%s had granted the lease, but %s served %v by then%s",
				d.lease.Node, refused.Node, d.lease.key, h.faultsBefore(c.End))
		case c.Status == scenario.Gone:
			m.cause = end.cause
		case end.ack != nil && end.ack.At >= began:
			m.cause = fmt.Sprintf("%s accepted the ack at %s, but %s", end.ack.Node, when(end.ack.At), m.cause)
		}
	}
	return []remark{m}
}

// startFailure says what has struck between the start and the end of a restart.
func (h *history) startFailure(start, end env.Instant) string {
	inRecovery := func(s stop) bool {
		return s.abrupt && start < s.at && s.at < end && h.downAt(s.node, s.at-1) != ""
	}
	if s := h.findStop(anyNode, inRecovery); s != nil {
		return "it was interrupted by " + s.String()
	}
	for _, l := range slices.Backward(h.Lines) {
		ofDisk, node := l.Kind == sim.DiskFaultLine || l.Kind == sim.StallLine, nodeOf(l.Who)
		if ofDisk && start < l.At && l.At < end && h.downAt(node, end) != "" {
			fault := strings.TrimPrefix(l.Text, "fault: ")
			return fmt.Sprintf("%s met a disk fault at %s: %s", node, when(l.At), fault)
		}
	}
	return ""
}

// callFailure says what became of a call.
func (h *history) callFailure(c *scenario.Call, began env.Instant) string {
	switch c.Status {
	case scenario.NotHeld:
		return c.Err.Error()
	case scenario.Down:
		return h.downAt(c.Node, c.End)
	}
	for _, served := range h.Calls {
		if served.Node != c.Node || served.End != c.End || c.Status != scenario.Unknown {
			continue
		}
		if s := h.firstStop(c.Node, began, c.End); s != nil && served.Outcome == sim.Died {
			return "there was no response before " + s.String()
		}
		if served.Outcome == sim.TimedOut {
			return fmt.Sprintf("the client stopped waiting for %s at %s%s",
				c.Node, when(c.End), h.faultsBefore(c.End))
		}
	}
	return fmt.Sprintf("%s answered %q%s", c.Node, firstLine(c.Err.Error()), h.faultsBefore(c.End))
}

// faultsBefore lists the faults that had struck before an instant. It does not claim that they
// caused anything.
func (h *history) faultsBefore(at env.Instant) string {
	var list []string
	for _, st := range h.run.Steps {
		if res := h.run.Results[st]; res != nil && res.Victims != nil && res.StruckAt < at {
			fault := st.Word
			if st.Damage.File != "" {
				fault += " " + st.Damage.File + " on"
			}
			list = append(list,
				fmt.Sprintf("%s %s at %s", fault, strings.Join(res.Victims, " "), when(res.StruckAt)))
		}
	}
	if list == nil {
		return ""
	}
	return " (faults so far: " + strings.Join(list, ", ") + ")"
}

// when formats an instant as the transcript does.
func when(at env.Instant) string { return fmt.Sprintf("%.3f s", at.Sub(0).Seconds()) }
