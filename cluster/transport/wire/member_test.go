package wire

var (
	_ = sample("heartbeat", &Heartbeat{"0123456789abcdef", "10.0.0.1:7942", 3, 812})
	_ = sample("version", &Version{812})
	_ = sample("state-request", &StateRequest{"0123456789abcdef", 7})
	_ = sample("state", &State{9, []StateRecord{{"members", []byte("n1"), []byte("{}")}}})
	_ = sample("survey", &StatsRequest{"orders", []int32{0, 3}, 0})
)
