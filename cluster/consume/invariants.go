package consume

import "narad/internal/invariant"

// verifyTokens asserts that no waiter relies on a token that expires before its wait ends. The
// refresh would hide that, at the price of a late wake-up.
func (l *topicWaiters) verifyTokens() {
	for e := l.waiters.Front(); e != nil; e = e.Next() {
		deadline := e.Value.(*waiter).deadline
		for _, t := range l.tokens {
			invariant.Check(!t.registered || t.until >= deadline,
				"consume: a token lasts as long as its longest waiter (TOK-17)")
		}
	}
}
