package engine_test

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/engine/event"
	"narad/engine/private"
	"narad/sim/enginetest"
)

// receiveAll consumes n messages of "t" in batches of count, and returns their payloads.
func receiveAll(l *enginetest.Lab, n, count int) (got []string) {
	l.Call(func(e *engine.Core) {
		for len(got) < n {
			ds, err := e.ConsumeBatch(&private.ConsumeRequest{Topic: "t", Wait: time.Minute}, count, nil)
			require.NoError(l.T, err)
			for _, d := range ds {
				got = append(got, string(d.Payload))
			}
		}
	})
	return got
}

// RTY-15
func TestIdleQueueDeliversInTheOrderSent(t *testing.T) {
	for name, c := range map[string]struct {
		keyed bool
		then  func(*enginetest.Lab)
	}{
		"at once":              {then: func(*enginetest.Lab) {}},
		"with keys":            {keyed: true, then: func(l *enginetest.Lab) { l.Sleep(time.Second) }},
		"after being unloaded": {keyed: true, then: func(l *enginetest.Lab) { l.Sleep(time.Minute) }},
	} {
		for _, count := range []int{1, 7} {
			t.Run(fmt.Sprint(name, " by ", count), func(t *testing.T) {
				enginetest.Run(t, func(l *enginetest.Lab) {
					require.NoError(t, l.Boot(engine.Options{IdleAfter: 10 * time.Second}))
					l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 3, Tracked: true})
					var want []string
					for i := range 20 {
						batch := make([]engine.Message, 1+i%3)
						for j := range batch {
							batch[j].Payload = []byte(strconv.Itoa(len(want)))
							if c.keyed {
								batch[j].Key = batch[j].Payload
							}
							want = append(want, string(batch[j].Payload))
						}
						l.Call(func(e *engine.Core) { require.NoError(t, e.ProduceBatch("t", batch)) })
					}
					c.then(l)
					require.Equal(t, want, receiveAll(l, len(want), count))
				})
			})
		}
	}
}

// a batch stays together, but not beyond what its partition can lease at once.
func TestPartitionsTakeTurns(t *testing.T) {
	for maxInFlight, want := range map[int][]int64{100: {0, 0, 12}, 4: {4, 4, 4}} {
		enginetest.Run(t, func(l *enginetest.Lab) {
			require.NoError(t, l.Boot(engine.Options{}))
			l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 3, MaxInFlight: maxInFlight})
			batch := make([]engine.Message, 12)
			for i := range batch {
				batch[i].Payload = []byte("x")
			}
			l.Call(func(e *engine.Core) { require.NoError(t, e.ProduceBatch("t", batch)) })
			l.Sleep(time.Second)
			l.Call(func(e *engine.Core) {
				stats, err := e.Stats("t")
				require.NoError(t, err)
				require.ElementsMatch(t, want,
					[]int64{stats[0].HighWatermark, stats[1].HighWatermark, stats[2].HighWatermark})
			})
		})
	}
}

// a busy topic's turns are long while the node is loaded, and only then.
func TestTurnsUnderLoad(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "load", Partitions: 48})
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 3})
		var load []engine.Message
		for i := range int32(48) {
			load = append(load, engine.Message{Partition: engine.Pin(i), Payload: []byte("x")})
		}
		l.Call(func(e *engine.Core) {
			loading, loader := true, e.Env().NewGroup()
			loader.Go("load", func() {
				for ; loading; e.Env().Sleep(10 * time.Millisecond) {
					require.NoError(t, e.ProduceBatch("load", load))
				}
			})
			longestTurn := func(producers, messages int, gap time.Duration) (longest int) {
				e.Env().Sleep(500 * time.Millisecond)
				require.Equal(t, loading, e.Dispatcher().IsLoaded())
				l.Events = nil
				group := e.Env().NewGroup()
				for range producers {
					group.Go("producer", func() {
						for range messages {
							require.NoError(t, e.Produce(engine.Message{Topic: "t", Payload: []byte("x")}))
							e.Env().Sleep(gap)
						}
					})
				}
				group.Wait()
				var accepted []event.Accepted
				for _, v := range l.Events {
					if a, ok := v.(event.Accepted); ok && a.Key.Topic == "t" {
						accepted = append(accepted, a)
					}
				}
				slices.SortFunc(accepted, func(a, b event.Accepted) int { return cmp.Compare(a.Seq, b.Seq) })
				var last engine.Key
				turn := 0
				for _, a := range accepted {
					if a.Key != last {
						last, turn = a.Key, 0
					}
					turn++
					longest = max(longest, turn)
				}
				return longest
			}
			require.Equal(t, 128, longestTurn(10, 30, 0))
			require.Equal(t, 1, longestTurn(1, 3, 250*time.Millisecond), "a slow topic")
			require.Equal(t, 2, longestTurn(1, 10, 120*time.Millisecond), "a turn lasts 200 ms")
			loading = false
			loader.Wait()
			require.Equal(t, 1, longestTurn(1, 10, 0))
		})
	})
}

func TestAlternatingBatchesAreSpread(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		require.NoError(t, l.Boot(engine.Options{}))
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 2})
		batch := slices.Repeat([]engine.Message{{Payload: []byte("x")}}, 9)
		l.Call(func(e *engine.Core) {
			for i := range 400 {
				require.NoError(t, e.ProduceBatch("t", batch[:1+8*(i%2)]))
			}
			e.Env().Sleep(time.Second)
			stats, err := e.Stats("t")
			require.NoError(t, err)
			require.InDelta(t, 1000, stats[0].HighWatermark, 300)
		})
	})
}
