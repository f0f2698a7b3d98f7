package declare

import (
	"slices"
	"strings"

	"narad/engine"
	"narad/server/broker"
)

// Forced returns a file like f that is applied even if that deletes open messages.
func (f *File) Forced() *File { return &File{topics: f.topics, forced: true} }

// expiryChanges returns the settings in which d differs from an existing topic, of those that
// decide when an open message is removed.
func (d *declaration) expiryChanges(c *broker.Call) []setting {
	t, found := lookUp(c, d.name)
	if !found {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(d.settings), func(s setting) bool {
		decides := s.key == keyRetention || s.key == keyExpire || s.key == keyFanoutOnly
		return !decides || s.in(t) == s.value
	})
}

// expiryPatch returns the patch for changes. A plain topic that d makes tracked keeps its messages.
func (d *declaration) expiryPatch(changes []setting) engine.TopicPatch {
	patch := requestFor(changes).TopicPatch
	if len(changes) > 0 && d.spec(requestFor(d.settings)).IsTracked() {
		patch.Tracked = new(true)
	}
	return patch
}

// lossError reports the changes that would, or could, cause a loss.
func (d *declaration) lossError(changes []setting, verb string, loss broker.Loss) *broker.Error {
	var causes []string
	for _, s := range changes {
		if s.key == keyRetention {
			causes = append(causes, "a retention of "+s.value)
		} else {
			causes = append(causes, s.key+": "+s.value)
		}
	}
	return d.errorAt(changes[0].line, "%s %s delete %v", strings.Join(causes, " with "), verb, loss)
}

// requireNoLoss enforces A5. Its error names every topic with a loss, since forcing the file
// accepts them all.
func (f *File) requireNoLoss(c *broker.Call) error {
	var all *broker.Error
	for _, d := range f.topics {
		changes := d.expiryChanges(c)
		loss, err := c.LossFrom(d.name, d.expiryPatch(changes))
		if err != nil {
			return d.explain(c, err)
		}
		if loss == (broker.Loss{}) {
			continue
		}
		if e := d.lossError(changes, "would", loss); all == nil {
			all = e
		} else {
			all.Text += "; " + e.Text
		}
	}
	if all == nil {
		return nil
	}
	all.Code = broker.CodeConflict
	all.Text += "; apply with --force to accept that"
	return all
}

// WithoutLosses returns f without the changes of retention, expire and fanout-only that could
// delete open messages, and the reason for each. It is for a file that nobody watches being
// applied. Young messages count too, because an operator may have raised the retention for their
// sake.
func (f *File) WithoutLosses(c *broker.Call) (rest *File, reasons []error, _ error) {
	rest = &File{forced: true} // a second count could only fail for a node that has just stopped
	for _, d := range f.topics {
		changes := d.expiryChanges(c)
		loss, err := c.EventualLossFrom(d.name, d.expiryPatch(changes))
		if err != nil {
			return nil, nil, err
		}
		kept := *d
		if loss != (broker.Loss{}) {
			reasons = append(reasons, d.lossError(changes, "could", loss))
			kept.settings = slices.DeleteFunc(slices.Clone(d.settings), func(s setting) bool {
				return slices.ContainsFunc(changes, func(change setting) bool { return change.key == s.key })
			})
		}
		rest.topics = append(rest.topics, &kept)
	}
	return rest, reasons, nil
}
