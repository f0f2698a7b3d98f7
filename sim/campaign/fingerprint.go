package campaign

import (
	"errors"
	"fmt"
	"regexp"
	"strings"

	"narad/sim"
	"narad/sim/model"
)

var (
	listed  = regexp.MustCompile(`\[[^\]]*\]`)                     // lists of locations or offsets
	fields  = regexp.MustCompile(`\{.*\}`)                         // a printed struct
	hexIDs  = regexp.MustCompile(`\b[0-9a-f]{16,}\b`)              // incarnations and volumes
	damaged = regexp.MustCompile(`^spare: .*, and `)               // which file damageCopies happened to pick
	numbers = regexp.MustCompile(`-?\b(0x[0-9a-f]+|\d[\d.a-zµ]*)`) // also durations such as 1m2.5s
	names   = regexp.MustCompile(`\b(n|topic|kid|key|m)\d+\b|\bp\d{5}\b`)
)

// Fingerprint identifies a failure across runs. It consists of the invariant and the message, with
// numbers, lists, structs, and node and topic names removed. It returns "" for nil.
func Fingerprint(err error) string {
	if err == nil {
		return ""
	}
	var violation *model.Violation
	var crash *sim.PanicError
	var deadlock *sim.DeadlockError
	switch {
	case errors.As(err, &violation):
		return violation.Invariant + ": " + plain(violation.Detail)
	case errors.As(err, &crash):
		return "panic: " + plain(fmt.Sprint(crash.Value))
	case errors.As(err, &deadlock):
		return "deadlock"
	case errors.Is(err, sim.ErrTime):
		return sim.ErrTime.Error()
	case errors.Is(err, sim.ErrSteps):
		return sim.ErrSteps.Error()
	}
	return plain(err.Error())
}

// plain returns the first clause of text, without the parts that differ between runs.
func plain(text string) string {
	text, _, _ = strings.Cut(text, "\n")
	text = damaged.ReplaceAllString(text, "spare: ")
	text = listed.ReplaceAllString(text, "[…]")
	text = fields.ReplaceAllString(text, "{…}")
	text = hexIDs.ReplaceAllString(text, "N")
	text = names.ReplaceAllString(text, "$1")
	text = numbers.ReplaceAllString(text, "N")
	text, _, _ = strings.Cut(text, ";")
	return strings.TrimSpace(text)
}
