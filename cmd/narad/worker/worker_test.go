package worker

import (
	"context"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// lineCounter is a log that counts its lines.
type lineCounter struct {
	slog.Handler
	lines chan struct{}
}

func (lineCounter) Enabled(context.Context, slog.Level) bool { return true }

func (c lineCounter) Handle(context.Context, slog.Record) error {
	c.lines <- struct{}{}
	return nil
}

func TestLongJobIsLoggedEverMoreRarely(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log, began := lineCounter{lines: make(chan struct{}, 1)}, time.Now()
		stop := logWhileRunning(slog.New(log), began)
		for _, age := range []time.Duration{longJob, 2 * longJob, 4 * longJob} {
			<-log.lines
			require.Equal(t, age, time.Since(began))
		}
		stop()
		time.Sleep(2 * maxSilence)
		require.Empty(t, log.lines)
	})
}
