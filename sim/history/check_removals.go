package history

import "slices"

// This file has the rules about what an operator has removed or purged: no consume that begins
// afterwards gets it. They leave out the messages that may have come from another topic, because
// those may still be on their way.

// plainRemovalReach is the offset from which raising a plain topic's caps may undo a removal.
const plainRemovalReach = 32_000

// checkRemovals checks each copy against the removals of its message and the purges of its topic.
func (c *checker) checkRemovals() {
	purges, hasRemovals := map[string][]*Call{}, false
	for i := range c.Calls {
		switch call := &c.Calls[i]; {
		case call.Outcome != OK:
		case call.Op == Purge:
			purges[call.Topic] = append(purges[call.Topic], call)
		case call.Op == Remove:
			hasRemovals = true
		}
	}
	if len(purges) == 0 && !hasRemovals {
		return
	}

	// A removal is stored before its response, so it has no ack window. Nor does it excuse itself.
	strict := newJudge(slices.DeleteFunc(waiversOf(c.History, c.inOrder), func(w Waiver) bool {
		return slices.Contains([]Row{rowCrash, rowPowerLoss, rowFailover, rowStalled, rowOperator}, w.Row)
	}), nil)
	for _, k := range c.copies {
		produces := k.directProduces()
		if len(produces) == 0 {
			continue
		}
		for _, purge := range purges[k.topic.name] {
			c.checkPurged(k, produces, purge)
		}
		for _, action := range k.message.actions {
			// A removal takes one copy, and a history does not say which.
			if action.Op == Remove && action.Outcome == OK && action.Topic == k.topic.name && len(produces) == 1 {
				c.checkRemoved(k, action, strict)
			}
		}
	}
}

// directProduces returns the produces that may have stored k, or nil if it may have come from
// another topic.
func (k *storedCopy) directProduces() (produces []*Call) {
	t := k.topic
	if slices.ContainsFunc(t.reach[1:], func(other *topic) bool { return slices.Contains(other.reach, t) }) {
		return nil
	}
	for _, p := range k.message.produces {
		switch {
		case p.Outcome == Refused:
		case p.Topic != t.name:
			return nil
		default:
			produces = append(produces, p)
		}
	}
	return produces
}

// leaseAfter returns the first lease of k whose consume began after the response to call, or nil.
func (k *storedCopy) leaseAfter(call *Call) *lease {
	for _, l := range k.leases {
		if l.delivery.Start > call.End {
			return l
		}
	}
	return nil
}

func (c *checker) checkRemoved(k *storedCopy, removal *Call, strict *judge) {
	l := k.leaseAfter(removal)
	if l == nil || l.delivery.Count == 0 && l.delivery.Offset >= plainRemovalReach {
		return
	}
	at := l.delivery.End
	stays := l.claim(AckStays, removal)
	stays.from = removal.Start
	onlyCopy := *stays
	onlyCopy.promise, onlyCopy.clause, onlyCopy.partition = StoredOnce, OtherPartition, anyPartition
	onlyCopy.from, onlyCopy.to = k.message.sent, at
	if strict.rule(stays).void > at && strict.rule(&onlyCopy).void > at {
		c.report(stays, "MSG-03", at, "was delivered %v after an operator had removed it", at-removal.End)
	}
}

func (c *checker) checkPurged(k *storedCopy, produces []*Call, purge *Call) {
	l := k.leaseAfter(purge)
	if l == nil {
		return
	}
	for _, p := range produces {
		mayBeProvisional := c.Nodes != 1 && !k.topic.termsDuring(p.Start, p.End).replicated
		if p.latestEffect() >= purge.Start || mayBeProvisional {
			return
		}
	}
	claim, at := l.claim(AckStays, purge), l.delivery.End
	claim.from = purge.Start
	if !c.mayRestoreBy(at) {
		c.report(claim, "INV-01", at, "was delivered %v after its topic was purged or deleted", at-purge.End)
	}
}
