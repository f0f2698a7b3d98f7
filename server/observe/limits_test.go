package observe

import (
	"bytes"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"narad/cluster"
)

func TestRefusalsAreReportedWhileTheyLast(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log bytes.Buffer
		l := newLimits(slog.New(slog.NewTextHandler(&log, nil)))
		for range 150 {
			l.noteRefusal("consumes")
			time.Sleep(time.Second)
			l.noteTopics(nil)
			require.Equal(t, []cluster.ReachedLimit{{Name: "consumes"}}, l.reached())
		}
		require.Equal(t, 3, strings.Count(log.String(), "limit=consumes"))
		time.Sleep(limitWindow)
		require.Empty(t, l.reached())
	})
}
