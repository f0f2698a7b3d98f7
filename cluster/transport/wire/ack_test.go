package wire

// FWD-24
var (
	_ = sample("lease", &Lease{"orders", 2, 70_000, 1 << 62})
	_ = sample("ack-batch", &AckBatch{[]Ack{
		{Op: OpExtend, Lease: Lease{"a", 0, 1, 2}}, {Op: OpNack, Lease: Lease{"b", 3, 4, 5}},
	}})
	_ = sample("ack-batch-apply", &AckBatch{[]Ack{
		{OpApply, Lease{"a", 0, 1, 2}, 3, 1e9, ""}, {Op: OpAck, Lease: Lease{"b", 3, 4, 5}},
	}})
	_ = sample("ack-batch-fail", &AckBatch{[]Ack{{OpFail, Lease{"a", 0, 1, 2}, 3, 1e9, "no route"}}})
	_ = sample("ack-results", &AckResults{[]Error{{Status: OK}, {Gone, "the lease is gone"}}})
)
