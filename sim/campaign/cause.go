package campaign

import (
	"errors"
	"fmt"
	"strings"
	"unicode"

	"narad/internal/invariant"
	"narad/sim"
	"narad/sim/model"
)

// Kind says in which way a run has failed.
type Kind string

// The kinds of failure.
const (
	Violation      Kind = "violation"      // a check has found a rule broken
	Assertion      Kind = "assertion"      // one of the product's own has failed
	Panic          Kind = "panic"          // a task has panicked for another reason
	Hang           Kind = "hang"           // a deadlock, or the limit on steps or on time
	Error          Kind = "error"          // the workload could not go on
	Undecided      Kind = "undecided"      // porcupine has run out of time
	Nondeterminism Kind = "nondeterminism" // two runs of one seed differ
)

// Cause describes why a run has failed.
type Cause struct {
	Kind Kind `json:"kind"`
	// Group is equal for the failures that probably have one bug behind them.
	Group string `json:"group"`

	// Only a violation has these; see [model.Violation].
	Rule    string        `json:"rule,omitempty"`
	Class   model.Class   `json:"class,omitempty"`
	Check   string        `json:"check,omitempty"`
	Subject model.Subject `json:"subject,omitzero"`
}

// CauseOf describes the error of a run. It returns the zero Cause for nil.
func CauseOf(err error) Cause {
	if v, ok := errors.AsType[*model.Violation](err); ok {
		group := v.Invariant + " (" + v.Check + ")"
		class, _ := model.ClassOf(v.Invariant)
		return Cause{Violation, group, v.Invariant, class, v.Check, v.Subject}
	}
	if v, ok := errors.AsType[invariant.Violation](err); ok {
		return Cause{Kind: Assertion, Group: v.Error()}
	}
	if p, ok := errors.AsType[*sim.PanicError](err); ok {
		return Cause{Kind: Panic, Group: "panic: " + shape(fmt.Sprint(p.Value))}
	}
	if _, ok := errors.AsType[*sim.DeadlockError](err); ok {
		return Cause{Kind: Hang, Group: "deadlock"}
	}
	for _, limit := range []error{sim.ErrTime, sim.ErrSteps} {
		if errors.Is(err, limit) {
			return Cause{Kind: Hang, Group: limit.Error()}
		}
	}
	if err == nil {
		return Cause{}
	}
	return Cause{Kind: Error, Group: shape(err.Error())}
}

// Fingerprint identifies a failure across runs. It is the Group of its cause, or "" for nil.
func Fingerprint(err error) string { return CauseOf(err).Group }

// shape returns the first line of a text, without the words that have a digit. Those are the
// offsets, times and names that differ between runs.
func shape(text string) string {
	line, _, _ := strings.Cut(text, "\n")
	words := strings.Fields(line)
	for i, word := range words {
		if strings.ContainsFunc(word, unicode.IsDigit) {
			words[i] = "N"
		}
	}
	return strings.Join(words, " ")
}
