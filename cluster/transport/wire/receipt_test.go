package wire

var (
	_ = sample("receipts", &Receipts{"orders", []Receipt{
		{"0123456789abcdef", 2, 70_000, 1<<64 - 2, 1 << 62, true, 0},
		{"0123456789abcdef", 0, 1, 2, 3, false, 1e9},
	}, false})
	_ = sample("receipts-live", &Receipts{"orders", []Receipt{{Offset: 1, Nonce: 3}}, true})
	_ = sample("find-originals", &FindOriginals{"orders", "0123456789abcdef", 2, []string{"a", "b"}})
	_ = sample("originals", &Originals{[]Original{{"m1", 70_000}, {"m2", 0}}})
	_ = sample("count", &Count{"orders"})
	_ = sample("counts", &Counts{1, 2, 3})
	_ = sample("deliveries-durable", &Deliveries{[]Delivery{{
		Partition: 1, Offset: 2, Nonce: 3, TimestampMs: 4, Payload: []byte("p"), Count: 1,
		Durable: &Durable{"0123456789abcdef", 1<<64 - 2, 5},
	}}})
)
