package envtest

import (
	"time"

	"github.com/stretchr/testify/assert"

	"narad/env"
)

var loops = []test{
	{"Loop/every trigger starts a round", func(t *T) {
		l, done, rounds := t.NewLoop(), t.NewEvent(), 0
		l.Start("loop", func() env.Instant {
			rounds++
			switch rounds {
			case 1:
				return env.Again
			case 2:
				return t.Now().Add(time.Millisecond)
			case 3:
				l.Wake() // during a round
			default:
				done.Set()
			}
			return env.Forever
		})
		assert.True(t, done.WaitUntil(t.later()))
		l.Stop()
		assert.Equal(t, 4, rounds)
	}},
	{"Loop/Stop waits for the round", func(t *T) {
		l, begun, ended := t.NewLoop(), t.NewEvent(), false
		l.Every("loop", time.Millisecond, func() {
			for begun.Set(); !l.Stopped(); {
				t.moment()
			}
			t.moment()
			ended = true
		})
		assert.True(t, begun.WaitUntil(t.later()))
		l.Stop()
		assert.True(t, ended)
		l.Stop()
	}},
	{"Loop/Every ignores Wake", func(t *T) {
		l := t.NewLoop()
		l.Every("loop", time.Hour, func() { t.Error("a round came early") })
		l.Wake()
		t.moment()
		l.Stop()
	}},
}
