package partition_test

import (
	"bytes"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/engine/age"
	"narad/engine/event"
	"narad/engine/private"
	"narad/env/vfs"
	"narad/internal/statefile"
	"narad/segment"
	"narad/sim"
	"narad/sim/disk"
	"narad/sim/enginetest"
)

const firstLog = "topics/t/p00000/00000000000000000000.log"

// scrub runs a pass to its end.
func scrub(l *enginetest.Lab) (s private.ScrubStatus) {
	l.Call(func(e *engine.Core) { e.Scrubber().Begin() })
	for s = l.Engine.Scrubber().Status(); s.Running != nil; s = l.Engine.Scrubber().Status() {
		l.Sleep(100 * time.Millisecond)
	}
	return s
}

func TestScrubOpensNoPartition(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(time.Second))
		l.ProduceInto(0, []byte("unlucky"))
		l.Close()
		enginetest.RotFile(t, l, firstLog, "unlucky")
		l.MustBoot()
		l.Events = nil
		require.Len(t, scrub(l).Findings, 1)
		for _, v := range enginetest.EventsOf[event.Log](l) {
			require.IsNotType(t, segment.Recovered{}, v.Event)
		}
	})
}

func TestFindingLastsUntilItsMessagesAreSettled(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(time.Second))
		l.ProduceInto(0, []byte("unlucky"))
		l.ProduceInto(0, []byte("lucky"))
		require.Empty(t, scrub(l).Findings)
		enginetest.RotFile(t, l, firstLog, "unlucky")
		require.Equal(t, private.ScrubLost, scrub(l).Findings[0].State)

		l.Close()
		l.MustBoot()
		require.Equal(t, private.ScrubLost, l.Engine.Scrubber().Status().Findings[0].State)
		require.NoError(t, l.Ack(l.MustConsume("t")))
		l.Sleep(3 * time.Second)
		require.Equal(t, private.ScrubSettled, scrub(l).Findings[0].State)
		l.PurgeTopic("t")
		require.Empty(t, l.Engine.Scrubber().Status().Findings)
		require.Zero(t, l.Engine.Scrubber().KeptFindings(), "INV-32")
	})
}

// No process lives as long as the interval, or as a pass.
func TestNodeThatKeepsCrashingIsScrubbed(t *testing.T) { // REP-09
	enginetest.Run(t, func(l *enginetest.Lab) {
		o := engine.Options{ScrubInterval: 5 * time.Minute, ScrubBytesPerSecond: 64 << 10, SegmentBytes: 64 << 10}
		require.NoError(t, l.Boot(o))
		l.CreateTopic(enginetest.PlainSpec(time.Second))
		for range 60 {
			l.ProduceInto(0, bytes.Repeat([]byte("x"), 64<<10))
		}
		for range 36 {
			l.Sleep(20 * time.Second)
			l.Machine.CrashProcess()
			require.NoError(t, l.Boot(o))
		}
		last := l.Engine.Scrubber().Status().Last
		require.NotNil(t, last)
		require.EqualValues(t, 2, last.Number)
		require.Greater(t, last.Bytes, int64(60*64<<10))
		require.Greater(t, last.EndedMs-last.StartedMs, int64(60_000), "it must keep to its rate")
	})
}

// The space of a removed file is freed only once the scrub has closed it.
func TestScrubLetsGoOfAPurgedPartition(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		require.NoError(t, l.Boot(engine.Options{ScrubBytesPerSecond: 64 << 10}))
		l.CreateTopic(enginetest.PlainSpec(time.Second))
		for range 60 {
			l.ProduceInto(0, bytes.Repeat([]byte("x"), 64<<10))
		}
		l.Call(func(e *engine.Core) { e.Scrubber().Begin() })
		l.Sleep(5 * time.Second)
		require.Positive(t, l.Engine.Scrubber().Status().Running.Bytes)
		l.PurgeTopic("t")
		l.Sleep(5 * time.Second)
		require.Nil(t, l.Engine.Scrubber().Status().Running)
		require.Zero(t, l.Engine.Scrubber().Status().Last.Unread)
	})
}

func TestScrubTellsABadSectorFromAFailingDisk(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(time.Second))
		for range 4 {
			l.ProduceInto(0, bytes.Repeat([]byte("x"), 5000))
		}
		l.Machine.SetFaults(sim.FaultPlan{ReadEIO: 1_000_000})
		s := scrub(l)
		require.Empty(t, s.Findings)
		require.Equal(t, 1, s.Last.Unread)
		l.Machine.ClearFaults()

		info, err := enginetest.OpenData(l.Machine.Disk()).Stat(firstLog)
		require.NoError(t, err)
		require.True(t, l.Machine.Spoil(firstLog, disk.Ino(info.ID.Inode), 0))
		s = scrub(l)
		require.Len(t, s.Findings, 1)
		require.Contains(t, s.Findings[0].Detail, "offsets 0 to 0")
	})
}

// Consumers have passed the sector, so only the scrub reads it again.
func TestBadSectorIsRememberedAcrossACrash(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(time.Second))
		for range 4 {
			l.ProduceInto(0, bytes.Repeat([]byte("x"), 1<<20))
		}
		l.Close()
		info, err := enginetest.OpenData(l.Machine.Disk()).Stat(firstLog)
		require.NoError(t, err)
		require.True(t, l.Machine.Spoil(firstLog, disk.Ino(info.ID.Inode), 5000))
		l.MustBoot()
		for acked := 0; acked < 3; l.Sleep(time.Second) {
			if d, _ := l.Consume("t", 0); d != nil {
				require.NoError(t, l.Ack(d))
				acked++
			}
		}
		l.Sleep(time.Minute)
		require.Equal(t, []string{firstLog}, l.Engine.UnreadableFiles())

		l.Machine.CrashProcess()
		l.MustBoot()
		l.Sleep(5 * time.Second)
		require.Equal(t, []string{firstLog}, l.Engine.UnreadableFiles())
	})
}

// A read error may pass, so it is no reason to replace a file.
func TestStartReplacesNoFileThatItCannotRead(t *testing.T) {
	for _, name := range []string{statefile.ScrubName, age.MarkName} {
		t.Run(name, func(t *testing.T) {
			enginetest.Run(t, func(l *enginetest.Lab) {
				const content = "never read"
				l.MustBoot()
				l.Call(func(e *engine.Core) { require.NoError(t, vfs.ReplaceFile(e.Root(), name, []byte(content))) })
				l.Machine.CrashProcess()
				met := false
				l.Machine.SetFaults(sim.FaultPlan{OpenEIO: 1e6, Only: func(path string) bool {
					met = met || path == "data/"+name
					return path == "data/"+name
				}})
				l.MustBoot()
				require.True(t, met)
				l.Machine.ClearFaults()
				l.Call(func(e *engine.Core) {
					b, err := vfs.ReadFile(e.Root(), name, 1<<20)
					require.NoError(t, err)
					require.Equal(t, content, string(b))
				})
			})
		})
	}
}
