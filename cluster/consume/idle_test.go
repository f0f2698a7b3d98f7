package consume_test

import (
	"testing"
	"time"

	"narad/cluster/consume"
	"narad/cluster/transport/wire"
	"narad/engine"
	"narad/engine/private"
)

func (s *stage) poll(m *member) *consumer {
	return s.start(m, &private.ConsumeRequest{Wait: time.Second, Fair: true}, 1)
}

// idle polls two nodes in turn, as Work does.
func (s *stage) idle(rounds int) {
	for range rounds {
		s.poll(s.a1).fails(engine.ErrEmpty)
		s.poll(s.a2).fails(engine.ErrEmpty)
	}
}

func TestIdlePollsAskNoOwner(t *testing.T) {
	run(t, 2, func(s *stage) {
		free := s.addMessages(0, 2)
		s.idle(2)
		clear(s.calls)
		s.idle(5)
		s.Zero(s.calls[wire.OpConsume])

		c := s.poll(s.a1).parked()
		free(1)
		s.served(5*hop, c)

		// A message between two polls spends the tokens, so the next poll probes.
		s.idle(2)
		free(1)
		s.Sleep(10 * hop)
		s.served(4*hop, s.poll(s.a1))
	})
}

func TestIdleTokensAreRefreshed(t *testing.T) {
	run(t, 1, func(s *stage) {
		free := s.addMessages(0, 1)
		s.idle(3)
		loseTokens(s.b1)
		free(1)
		s.Sleep(consume.Refresh)
		s.served(consume.ShareWindow+5*hop, s.poll(s.a1))
	})
}
