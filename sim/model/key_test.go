package model

import (
	"math"
	"testing"

	"github.com/stretchr/testify/require"
)

// Each history breaks exactly the rule that it names, or none.
func TestKeyRules(t *testing.T) {
	const none = OneWorker + 1
	// A delivery at time 10 of a lease that lasts until 100, without any crash.
	deliver := func(place, lease int, edits ...func(*KeyInput)) KeyInput {
		in := KeyInput{
			Op: KeyDeliver, Place: place, Lease: lease, Count: 1, DeadFrom: place,
			Ret: 10, Until: 100, UndoneAt: never, RewindsTo: math.MaxInt,
		}
		for _, edit := range edits {
			edit(&in)
		}
		return in
	}
	end := func(op KeyOp, place, lease int) KeyInput {
		return KeyInput{Op: op, Place: place, Lease: lease, Last: true}
	}
	late := func(in *KeyInput) { in.Ret = 100 }
	undone := func(in *KeyInput) { in.UndoneAt = 5 }
	rewound := func(in *KeyInput) { in.RewindsTo = 0 }
	afterDead := func(in *KeyInput) { in.DeadFrom = 0 }
	two := func(in *KeyInput) { in.Count = 2 }
	first, acked := deliver(0, 1), end(KeyAck, 0, 1)

	for name, tc := range map[string]struct {
		ops    []KeyInput
		breaks KeyRule
	}{
		"in turn":            {[]KeyInput{first, acked, deliver(1, 2)}, none},
		"produced too early": {[]KeyInput{{Op: KeyProduce, Place: 4}}, InAcceptedOrder},
		"batch reversed":     {[]KeyInput{{Op: KeyProduce, Place: 3, After: 4}}, InAcceptedOrder},
		"after a nack":       {[]KeyInput{first, end(KeyGiveBack, 0, 1), deliver(1, 2)}, NoOvertaking},
		"after an expiry":    {[]KeyInput{first, deliver(1, 2, late)}, NoOvertaking},
		"skip after a crash": {[]KeyInput{deliver(0, 1, undone), deliver(1, 2, rewound)}, NoOvertaking},
		"after a dead one":   {[]KeyInput{first, deliver(1, 2, late, afterDead)}, none},
		"unknown ack":        {[]KeyInput{first, end(KeyMayAck, 0, 1), deliver(1, 2)}, none},
		"unknown, not done":  {[]KeyInput{first, end(KeyMayAck, 0, 1), deliver(0, 2)}, none},
		"rewind":             {[]KeyInput{first, acked, deliver(0, 2)}, BoundedRewind},
		"rewind by a crash":  {[]KeyInput{first, acked, deliver(0, 2, rewound)}, none},
		"two workers":        {[]KeyInput{first, deliver(0, 2)}, OneWorker},
		"expired":            {[]KeyInput{first, deliver(0, 2, late)}, none},
		"forgotten lease":    {[]KeyInput{deliver(0, 1, undone), deliver(0, 2)}, none},
		"half of a response": {
			[]KeyInput{deliver(0, 1, two), {Op: KeyAck, Lease: 1}, deliver(1, 2)}, OneWorker,
		},
	} {
		for rule := range none {
			s, legal := keyState{produced: 3, undoneAt: never}, true
			for _, in := range tc.ops {
				legal = legal && s.step(in, rule)
			}
			require.Equal(t, rule < tc.breaks, legal, "%s, up to rule %d", name, rule)
		}
	}
}
