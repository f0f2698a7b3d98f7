package partition_test

import (
	"bytes"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine/age"
	"narad/engine/event"
	"narad/engine/private"
	"narad/env/vfs"
	"narad/internal/statefile"
	"narad/segment"
	"narad/sim"
	"narad/sim/disk"
)

const firstLog = "topics/t/p00000/00000000000000000000.log"

// scrub runs a pass to its end.
func (l *lab) scrub() (s private.ScrubStatus) {
	l.call(func(e *core) { e.Scrubber().Begin() })
	for s = l.engine.Scrubber().Status(); s.Running != nil; s = l.engine.Scrubber().Status() {
		l.sleep(100 * time.Millisecond)
	}
	return s
}

func TestScrubOpensNoPartition(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(one(time.Second))
		l.into(0, []byte("unlucky"))
		l.close()
		rotFile(t, l, firstLog, "unlucky")
		l.mustBoot()
		l.events = nil
		require.Len(t, l.scrub().Findings, 1)
		for _, v := range eventsOf[event.Log](l) {
			require.IsNotType(t, segment.Recovered{}, v.Event)
		}
	})
}

func TestFindingLastsUntilItsMessagesAreSettled(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(one(time.Second))
		l.into(0, []byte("unlucky"))
		l.into(0, []byte("lucky"))
		require.Empty(t, l.scrub().Findings)
		rotFile(t, l, firstLog, "unlucky")
		require.Equal(t, private.ScrubLost, l.scrub().Findings[0].State)

		l.close()
		l.mustBoot()
		require.Equal(t, private.ScrubLost, l.engine.Scrubber().Status().Findings[0].State)
		require.NoError(t, l.ack(l.mustConsume("t")))
		l.sleep(3 * time.Second)
		require.Equal(t, private.ScrubSettled, l.scrub().Findings[0].State)
		l.purge("t")
		require.Empty(t, l.engine.Scrubber().Status().Findings)
		require.Zero(t, l.engine.Scrubber().KeptFindings(), "INV-32")
	})
}

// No process lives as long as the interval, or as a pass.
func TestNodeThatKeepsCrashingIsScrubbed(t *testing.T) { // REP-09
	inWorld(t, func(l *lab) {
		o := Options{ScrubInterval: 5 * time.Minute, ScrubBytesPerSecond: 64 << 10, SegmentBytes: 64 << 10}
		require.NoError(t, l.boot(o))
		l.topic(one(time.Second))
		for range 60 {
			l.into(0, bytes.Repeat([]byte("x"), 64<<10))
		}
		for range 36 {
			l.sleep(20 * time.Second)
			l.m.CrashProcess()
			require.NoError(t, l.boot(o))
		}
		last := l.engine.Scrubber().Status().Last
		require.NotNil(t, last)
		require.EqualValues(t, 2, last.Number)
		require.Greater(t, last.Bytes, int64(60*64<<10))
		require.Greater(t, last.EndedMs-last.StartedMs, int64(60_000), "it must keep to its rate")
	})
}

// The space of a removed file is freed only once the scrub has closed it.
func TestScrubLetsGoOfAPurgedPartition(t *testing.T) {
	inWorld(t, func(l *lab) {
		require.NoError(t, l.boot(Options{ScrubBytesPerSecond: 64 << 10}))
		l.topic(one(time.Second))
		for range 60 {
			l.into(0, bytes.Repeat([]byte("x"), 64<<10))
		}
		l.call(func(e *core) { e.Scrubber().Begin() })
		l.sleep(5 * time.Second)
		require.Positive(t, l.engine.Scrubber().Status().Running.Bytes)
		l.purge("t")
		l.sleep(5 * time.Second)
		require.Nil(t, l.engine.Scrubber().Status().Running)
		require.Zero(t, l.engine.Scrubber().Status().Last.Unread)
	})
}

func TestScrubTellsABadSectorFromAFailingDisk(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(one(time.Second))
		for range 4 {
			l.into(0, bytes.Repeat([]byte("x"), 5000))
		}
		l.m.SetFaults(sim.FaultPlan{ReadEIO: 1_000_000})
		s := l.scrub()
		require.Empty(t, s.Findings)
		require.Equal(t, 1, s.Last.Unread)
		l.m.ClearFaults()

		info, err := openData(l.m.Disk()).Stat(firstLog)
		require.NoError(t, err)
		require.True(t, l.m.Spoil(firstLog, disk.Ino(info.ID.Inode), 0))
		s = l.scrub()
		require.Len(t, s.Findings, 1)
		require.Contains(t, s.Findings[0].Detail, "offsets 0 to 0")
	})
}

// Consumers have passed the sector, so only the scrub reads it again.
func TestBadSectorIsRememberedAcrossACrash(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(one(time.Second))
		for range 4 {
			l.into(0, bytes.Repeat([]byte("x"), 1<<20))
		}
		l.close()
		info, err := openData(l.m.Disk()).Stat(firstLog)
		require.NoError(t, err)
		require.True(t, l.m.Spoil(firstLog, disk.Ino(info.ID.Inode), 5000))
		l.mustBoot()
		for acked := 0; acked < 3; l.sleep(time.Second) {
			if d, _ := l.consume("t", 0); d != nil {
				require.NoError(t, l.ack(d))
				acked++
			}
		}
		l.sleep(time.Minute)
		require.Equal(t, []string{firstLog}, l.engine.UnreadableFiles())

		l.m.CrashProcess()
		l.mustBoot()
		l.sleep(5 * time.Second)
		require.Equal(t, []string{firstLog}, l.engine.UnreadableFiles())
	})
}

// A read error may pass, so it is no reason to replace a file.
func TestStartReplacesNoFileThatItCannotRead(t *testing.T) {
	for _, name := range []string{statefile.ScrubName, age.MarkName} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(l *lab) {
				const content = "never read"
				l.mustBoot()
				l.call(func(e *core) { require.NoError(t, vfs.ReplaceFile(e.Root(), name, []byte(content))) })
				l.m.CrashProcess()
				met := false
				l.m.SetFaults(sim.FaultPlan{OpenEIO: 1e6, Only: func(path string) bool {
					met = met || path == "data/"+name
					return path == "data/"+name
				}})
				l.mustBoot()
				require.True(t, met)
				l.m.ClearFaults()
				l.call(func(e *core) {
					b, err := vfs.ReadFile(e.Root(), name, 1<<20)
					require.NoError(t, err)
					require.Equal(t, content, string(b))
				})
			})
		})
	}
}
