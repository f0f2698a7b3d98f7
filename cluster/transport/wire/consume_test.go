package wire

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

var (
	_ = sample("consume", &Consume{Topic: "orders", Partition: 2, Wait: time.Second})
	_ = sample("consume-claim", &Consume{Topic: "orders", Partition: -1, Claim: 7, Max: 100})
	_ = sample("replay_wants_next", &Replay{"orders", 2, 70_000, true})
	_ = sample("replayed_next", &Replayed{Next: 70_001})
	_ = sample("replay", &Replay{"orders", 2, 70_000, false})
	_ = sample("deliveries", &Deliveries{[]Delivery{{1, 2, 3, 4, []byte("key"), []byte("payload"), nil, 0, false, nil}}})
	_ = sample("deliveries-tracked", &Deliveries{[]Delivery{{1, 2, 3, 4, nil, []byte("p"), []byte("\x02\x01a"), 3, true, nil}}})
	_ = sample("consume-tracked", &Consume{Topic: "orders", Max: 1, Version: 40, Visibility: time.Minute})
	_ = sample("consume-older", &ConsumeOlder{time.Second, Consume{Topic: "orders", Max: 10, Version: 40}})
	_ = sample("deliveries-older", &OlderDeliveries{Backlog{true, time.Second}, Deliveries{[]Delivery{{Count: 1}}}})
	_ = sample("consume-no-isolation", &Consume{Topic: "orders", Max: 10, Version: 40, NoIsolation: true})
	_ = sample("register", &Register{[]Token{{"a", "01", time.Second}, {"b", "02", 0}}})
	_ = sample("registered", &Registered{[]string{"b"}, true})
	_ = sample("hold", &Hold{"orders", 7})
	_ = sample("notified", &Notified{true})
)

// CON-41, Q-91
func TestOptionalFieldsOfConsume(t *testing.T) {
	plain := "\x02t\x00\x00"
	require.Equal(t, plain, string(Append(nil, &Consume{Topic: "t"})))
	require.Equal(t, plain, string(Append(nil, &Consume{Topic: "t", Max: 1})))
	require.Equal(t, plain+"\x02", string(Append(nil, &Consume{Topic: "t", Claim: 1})))
	require.Equal(t, plain+"\x00\x06", string(Append(nil, &Consume{Topic: "t", Max: 3})))
}
