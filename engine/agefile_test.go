package engine

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/internal/age"
)

// RET-03: regardless of wall clock jumps, downtime or how the node stops, a message is removed when
// it has been stored for its retention and not before (RET-05).
func TestRetentionClocksAndRestarts(t *testing.T) {
	years := 56 * 365 * 24 * time.Hour
	stops := map[string]func(l *lab){
		"graceful": func(l *lab) { l.close() },
		"kill":     func(l *lab) { l.m.CrashProcess() },
		"power":    func(l *lab) { l.m.PowerLoss() },
	}
	clocks := map[string]struct{ up, down, later time.Duration }{
		"set right while up":                  {up: 10 * time.Hour},
		"set while down":                      {down: 10 * time.Hour},
		"set back while up":                   {up: -10 * time.Hour},
		"set back while down":                 {down: -10 * time.Hour},
		"in 1970 at the start, right later":   {down: -years, later: years},
		"years ahead at the start, and later": {down: years, later: -years},
		"set there and back":                  {up: 10 * time.Hour, down: -10 * time.Hour, later: 10 * time.Hour},
	}
	for how, stop := range stops {
		for name, c := range clocks {
			t.Run(how+" "+name, func(t *testing.T) {
				inHours(t, func(l *lab) {
					require.NoError(t, l.boot(Options{}))
					l.topic(hourly(time.Second))
					l.produce("t", "a")
					start := l.w.Now()
					l.sleep(time.Minute)
					l.m.JumpWall(c.up)
					l.sleep(5*time.Minute + 10*time.Second)
					stop(l)
					l.m.JumpWall(c.down)
					require.NoError(t, l.boot(Options{}))
					d, err := l.consume("t", time.Second)
					require.NoError(t, err)
					require.NotNil(t, d)
					l.sleep(5 * time.Minute)
					l.m.JumpWall(c.later)
					l.produce("t", "b")
					l.sleep(time.Hour - l.since(start) - 2*time.Second)
					require.Empty(t, l.told(isRemoval))
					l.sleep(20 * time.Hour) // as much as the clock may have gone back
					require.NotEmpty(t, l.told(isRemoval))
				})
			})
		}
	}
}

// A corrupt clock file makes no message look old, and is rewritten.
func TestDamagedClockFile(t *testing.T) {
	inHours(t, func(l *lab) {
		require.NoError(t, l.boot(Options{}))
		l.topic(hourly(time.Second))
		l.produce("t", "a")
		l.sleep(10 * time.Minute)
		l.close()
		path := fmt.Sprint("data/", age.MarkName)
		_, ino, err := l.m.Disk().Lookup(l.m.Disk().Root(), path)
		require.NoError(t, err)
		err = l.m.Disk().WriteAt(ino, []byte("x"), 20)
		require.NoError(t, err)
		l.m.JumpWall(10 * time.Hour)
		require.NoError(t, l.boot(Options{}))
		require.NotNil(t, l.mustConsume("t"))
		l.sleep(45 * time.Minute)
		require.Empty(t, l.told(isRemoval))
		l.sleep(2 * time.Hour)
		require.NotEmpty(t, l.told(isRemoval))
	})
}
