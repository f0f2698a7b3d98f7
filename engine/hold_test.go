package engine_test

import (
	"fmt"
	"math"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/engine/private"
	"narad/sim/enginetest"
)

var holdOnT = private.Hold{User: "ann", ID: "1", Topics: []string{"u", "t"}}

// withAckedMessages runs a test on the topic t, in which work produces and acks messages of 1 KiB.
// It does so twice: where the reclaimer removes them, and where it can only compact them.
func withAckedMessages(t *testing.T, spec engine.TopicSpec, test func(l *enginetest.Lab, work func(count int))) {
	for _, isPinned := range []bool{false, true} {
		enginetest.Run(t, func(l *enginetest.Lab) {
			l.MustBoot()
			spec.Name, spec.Partitions, spec.Tracked, spec.DeleteAcked = "t", 1, true, true
			l.CreateTopic(spec)
			if isPinned {
				l.ProduceBatch(engine.Message{Topic: "t", Payload: []byte("later"), Delay: time.Hour})
			}
			test(l, func(count int) {
				for range count {
					require.NoError(t, tryProduce(l, "t"))
					require.NoError(t, l.Ack(l.MustConsume("t")))
				}
			})
		})
	}
}

func hold(l *enginetest.Lab, h private.Hold) { l.Call(func(e *engine.Core) { e.Hold(h) }) }

// keepHolding renews a hold for longer than the reclaimer needs to free anything.
func keepHolding(l *enginetest.Lab, h private.Hold) {
	for range 4 {
		hold(l, h)
		l.Sleep(private.HoldTime - time.Second)
	}
}

// storedKibibytes counts the messages of work that t still has.
func storedKibibytes(l *enginetest.Lab) (count int) {
	l.Call(func(e *engine.Core) {
		q := private.ListQuery{End: math.MaxInt64, Limit: private.MaxNamed, Settled: true}
		page, err := e.ListOpen(firstPartition(l).Address(), q)
		require.NoError(l.T, err)
		for _, m := range page.Messages {
			count += m.Size >> 10
		}
	})
	return count
}

func TestHoldKeepsAckedMessagesUntilItEnds(t *testing.T) { // RCL-10
	for name, end := range map[string]func(*enginetest.Lab){
		"lapses":   func(l *enginetest.Lab) { l.Sleep(private.HoldTime) },
		"released": func(l *enginetest.Lab) { hold(l, private.Hold{User: "ann", ID: "1"}) },
		"displaced": func(l *enginetest.Lab) {
			for i := range 16 {
				hold(l, private.Hold{User: "ann", ID: fmt.Sprint("new-", i), Topics: []string{"u"}})
			}
		},
	} {
		withAckedMessages(t, engine.TopicSpec{}, func(l *enginetest.Lab, work func(int)) {
			hold(l, holdOnT)
			work(100)
			keepHolding(l, holdOnT)
			hold(l, holdOnT)
			for i := range 20 { // another user can end no hold of ann's
				hold(l, private.Hold{User: "bob", ID: fmt.Sprint(i), Topics: []string{"u"}})
			}
			l.Sleep(private.HoldTime - time.Second)
			require.Equal(t, 100, storedKibibytes(l))
			require.Equal(t, private.PinBackup, firstPartition(l).View().Pin.By)

			hold(l, holdOnT)
			end(l)
			l.Sleep(8 * time.Second)
			require.Zero(t, storedKibibytes(l), name)
		})
	}
}

func TestHoldMakesNoTopicFull(t *testing.T) { // RCL-10
	withAckedMessages(t, engine.TopicSpec{MaxSizeBytes: 4 * testMaxSize}, func(l *enginetest.Lab, work func(int)) {
		for range 30 {
			hold(l, private.Hold{All: true})
			work(20)
			l.Sleep(2 * time.Second)
		}
		require.Equal(t, 600, storedKibibytes(l))
		hold(l, private.Hold{})
		for range 40 {
			work(1)
			l.Sleep(250 * time.Millisecond)
		}
		require.Less(t, storedKibibytes(l), 256)
	})
}

func TestHoldYieldsToAFullDisk(t *testing.T) { // RCL-10
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.Machine.Disk().SetCapacity(64 * enginetest.MiB)
		require.NoError(t, l.Boot(engine.Options{SegmentBytes: enginetest.MiB, WALSegmentBytes: enginetest.MiB}))
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, DeleteAcked: true})
		hold(l, holdOnT)
		require.NoError(t, tryProduce(l, "t"))
		ackAll(l, "t", 1)
		keepHolding(l, holdOnT)
		require.Equal(t, 1, storedKibibytes(l))
		l.FillDisk()
		keepHolding(l, holdOnT)
		require.Zero(t, storedKibibytes(l))
	})
}

func TestStoredListNamesItsVacantOffsets(t *testing.T) { // MSG-07
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true})
		for _, id := range []string{"a", "a", "b"} {
			l.ProduceBatch(engine.Message{Topic: "t", ID: id, Payload: []byte(id)})
		}
		l.Sleep(time.Second)
		l.Call(func(e *engine.Core) {
			at := firstPartition(l).Address()
			q := private.ListQuery{End: math.MaxInt64, Limit: 10, Settled: true, Vacancies: true}
			page, err := e.ListOpen(at, q)
			require.NoError(t, err)
			names := []private.MessageName{page.Messages[0].Name}
			_, err = e.ActOnNamed(at, private.NamedAction{Verb: private.VerbDelete, Names: names})
			require.NoError(t, err)

			page, err = e.ListOpen(at, q)
			require.NoError(t, err)
			require.Len(t, page.Messages, 2)
			require.Equal(t, []int64{1, 3}, page.Vacant)
		})
	})
}
