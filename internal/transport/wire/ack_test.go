package wire

// FWD-24
var (
	_ = sample("lease", &Lease{"orders", 2, 70_000, 1 << 62})
	_ = sample("ack-batch", &AckBatch{[]Ack{{OpExtend, Lease{"a", 0, 1, 2}}, {OpNack, Lease{"b", 3, 4, 5}}}})
	_ = sample("ack-results", &AckResults{[]Error{{Status: OK}, {Gone, "the lease is gone"}}})
)
