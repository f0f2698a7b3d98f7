package declare

import (
	"slices"

	"narad/engine"
	"narad/server/broker"
)

// Forced returns a file like f that shortens retentions even if that deletes unacked messages.
func (f *File) Forced() *File { return &File{topics: f.topics, forced: true} }

// retentionPatch returns the change that d makes to the retention of an existing topic, if any.
func (d *declaration) retentionPatch(c *broker.Call) engine.TopicPatch {
	s := d.find(keyRetention)
	if t, found := lookUp(c, d.name); !found || s.line == 0 || s.in(t) == s.value {
		return engine.TopicPatch{}
	}
	return requestFor([]setting{s}).TopicPatch
}

// requireNoLoss enforces A5. Its error names every topic with a loss, since forcing the file
// accepts them all.
func (f *File) requireNoLoss(c *broker.Call) error {
	var all *broker.Error
	for _, d := range f.topics {
		loss, err := c.LossFrom(d.name, d.retentionPatch(c))
		if err != nil {
			return d.explain(c, err)
		}
		if loss == (broker.Loss{}) {
			continue
		}
		s := d.find(keyRetention)
		if e := d.errorAt(s.line, "a retention of %s would delete %v", s.value, loss); all == nil {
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

// WithoutLosses returns f without the shorter retentions of topics that may have unacked messages,
// and the reason for each. It is for a file that nobody watches being applied. Young messages count
// too, because an operator may have raised the retention for their sake.
func (f *File) WithoutLosses(c *broker.Call) (rest *File, reasons []error, _ error) {
	rest = &File{forced: true} // a second count could only fail for a node that has just stopped
	for _, d := range f.topics {
		loss, err := c.EventualLossFrom(d.name, d.retentionPatch(c))
		if err != nil {
			return nil, nil, err
		}
		kept := *d
		if loss != (broker.Loss{}) {
			s := d.find(keyRetention)
			reasons = append(reasons, d.errorAt(s.line, "a retention of %s could delete %v", s.value, loss))
			isRetention := func(s setting) bool { return s.key == keyRetention }
			kept.settings = slices.DeleteFunc(slices.Clone(d.settings), isRetention)
		}
		rest.topics = append(rest.topics, &kept)
	}
	return rest, reasons, nil
}
