package engine

import (
	"fmt"
	"math"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine/private"
)

var holdOnT = private.Hold{User: "ann", ID: "1", Topics: []string{"u", "t"}}

// withAckedMessages runs a test on the topic t, in which work produces and acks messages of 1 KiB.
// It does so twice: where the reclaimer removes them, and where it can only compact them.
func withAckedMessages(t *testing.T, spec TopicSpec, test func(l *lab, work func(count int))) {
	for _, isPinned := range []bool{false, true} {
		inWorld(t, func(l *lab) {
			l.mustBoot()
			spec.Name, spec.Partitions, spec.Tracked, spec.DeleteAcked = "t", 1, true, true
			l.topic(spec)
			if isPinned {
				l.send(Message{Topic: "t", Payload: []byte("later"), Delay: time.Hour})
			}
			test(l, func(count int) {
				for range count {
					require.NoError(t, l.tryProduce("t"))
					require.NoError(t, l.ack(l.mustConsume("t")))
				}
			})
		})
	}
}

func (l *lab) hold(h private.Hold) { l.call(func(e *core) { e.Hold(h) }) }

// keepHolding renews a hold for longer than the reclaimer needs to free anything.
func (l *lab) keepHolding(h private.Hold) {
	for range 4 {
		l.hold(h)
		l.sleep(private.HoldTime - time.Second)
	}
}

// storedKibibytes counts the messages of work that t still has.
func (l *lab) storedKibibytes() (count int) {
	l.call(func(e *core) {
		q := private.ListQuery{End: math.MaxInt64, Limit: private.MaxNamed, Settled: true}
		page, err := e.ListOpen(l.first().Address(), q)
		require.NoError(l.t, err)
		for _, m := range page.Messages {
			count += m.Size >> 10
		}
	})
	return count
}

func TestHoldKeepsAckedMessagesUntilItEnds(t *testing.T) { // RCL-10
	for name, end := range map[string]func(*lab){
		"lapses":   func(l *lab) { l.sleep(private.HoldTime) },
		"released": func(l *lab) { l.hold(private.Hold{User: "ann", ID: "1"}) },
		"displaced": func(l *lab) {
			for i := range 16 {
				l.hold(private.Hold{User: "ann", ID: fmt.Sprint("new-", i), Topics: []string{"u"}})
			}
		},
	} {
		withAckedMessages(t, TopicSpec{}, func(l *lab, work func(int)) {
			l.hold(holdOnT)
			work(100)
			l.keepHolding(holdOnT)
			l.hold(holdOnT)
			for i := range 20 { // another user can end no hold of ann's
				l.hold(private.Hold{User: "bob", ID: fmt.Sprint(i), Topics: []string{"u"}})
			}
			l.sleep(private.HoldTime - time.Second)
			require.Equal(t, 100, l.storedKibibytes())
			require.Equal(t, private.PinBackup, l.first().View().Pin.By)

			l.hold(holdOnT)
			end(l)
			l.sleep(8 * time.Second)
			require.Zero(t, l.storedKibibytes(), name)
		})
	}
}

func TestHoldMakesNoTopicFull(t *testing.T) { // RCL-10
	withAckedMessages(t, TopicSpec{MaxSizeBytes: 4 * testMaxSize}, func(l *lab, work func(int)) {
		for range 30 {
			l.hold(private.Hold{All: true})
			work(20)
			l.sleep(2 * time.Second)
		}
		require.Equal(t, 600, l.storedKibibytes())
		l.hold(private.Hold{})
		for range 40 {
			work(1)
			l.sleep(250 * time.Millisecond)
		}
		require.Less(t, l.storedKibibytes(), 256)
	})
}

func TestHoldYieldsToAFullDisk(t *testing.T) { // RCL-10
	inWorld(t, func(l *lab) {
		l.m.Disk().SetCapacity(64 * mib)
		require.NoError(t, l.boot(Options{SegmentBytes: mib, WALSegmentBytes: mib}))
		l.topic(TopicSpec{Name: "t", Partitions: 1, DeleteAcked: true})
		l.hold(holdOnT)
		require.NoError(t, l.tryProduce("t"))
		l.ackAll("t", 1)
		l.keepHolding(holdOnT)
		require.Equal(t, 1, l.storedKibibytes())
		l.fill()
		l.keepHolding(holdOnT)
		require.Zero(t, l.storedKibibytes())
	})
}

func TestStoredListNamesItsVacantOffsets(t *testing.T) { // MSG-07
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(TopicSpec{Name: "t", Partitions: 1, Tracked: true})
		for _, id := range []string{"a", "a", "b"} {
			l.send(Message{Topic: "t", ID: id, Payload: []byte(id)})
		}
		l.sleep(time.Second)
		l.call(func(e *core) {
			at := l.first().Address()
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
