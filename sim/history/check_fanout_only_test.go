package history

import (
	"testing"
	"time"
)

// FAN-17
func TestFanoutOnlyParentOwesWhatItHasNotHandedOn(t *testing.T) {
	from := func(v Topic, second time.Duration, edit func(*Topic)) Topic {
		v.Start, v.End = second*time.Second, second*time.Second
		edit(&v)
		return v
	}
	off := topicOf(Tracked, 1)
	on := from(off, 0, func(v *Topic) { v.FanoutOnly = true })
	kid := from(off, 5, func(v *Topic) { v.Name, v.Parent = "kid", "t" })
	const (
		copied  = "7 deliver a topic=kid; 8 ack a topic=kid; "
		drained = "40 drained; 40 drained topic=kid"
	)
	judgeAll(t, 1, []Topic{off, kid}, situation{"INV-02", "6 produce a; " + copied + drained})
	judgeAll(t, 1, []Topic{on, kid},
		situation{"", "6 produce a; " + copied + drained},
		situation{"INV-02", "1 produce a; " + drained},
		situation{"INV-02", "6 produce a; " + drained},
		situation{"", "6 produce a; 7 purge topic=kid; " + drained},
		situation{"INV-02", "6 produce a restored=1; 7 purge topic=kid; " + drained},
		situation{"", "6 produce a restored=1; 30 deliver a; 31 ack a; " + drained})

	offAgain := from(off, 20, func(*Topic) {})
	judgeAll(t, 1, []Topic{on, offAgain, kid},
		situation{"INV-02", "21 produce a; 22 deliver a topic=kid; 23 ack a topic=kid; " + drained})

	// One child has the message, and another is paused until before or after the setting ends.
	paused := from(kid, 5, func(v *Topic) { v.Name, v.LinkPaused = "slow", true })
	for second, rule := range map[time.Duration]string{10: "", 30: "INV-02"} {
		resumed := from(paused, second, func(v *Topic) { v.LinkPaused = false })
		judgeAll(t, 1, []Topic{on, offAgain, kid, paused, resumed},
			situation{rule, "6 produce a; " + copied + drained})
	}
}
