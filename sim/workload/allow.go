package workload

import (
	"errors"

	"narad/sim/model"
)

// maxAllowed bounds how often one promise may be broken in a run. The clients and scripts rely on
// the promises, and may repeat a step for ever that can no longer succeed.
const maxAllowed = 1000

// allows reports whether the run goes on after a failure, and counts it if so.
func (r *run) allows(err error) bool {
	v, ok := errors.AsType[*model.Violation](err)
	if !ok || !r.allow.Allows(v) || r.isExcusedByLies(v) {
		return false
	}
	r.allowed.Add(model.Tally{v.Invariant: 1})
	r.w.Logf("allowed: %v", err)
	if class, _ := model.ClassOf(v.Invariant); class == model.Promise && r.allowed[v.Invariant] >= maxAllowed {
		r.over = true
		r.w.Stop()
	}
	return true
}
