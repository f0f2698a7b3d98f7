package wire

import (
	"narad/internal/record"
	"narad/segment"
)

var (
	_ = sample("commit", &Commit{
		Topic: "orders", Incarnation: "5e1f", Partition: 2, Epoch: 3, Version: 40,
		Records: []segment.Record{
			{Origin: record.Origin{Log: 1<<63 | 7, Seq: 90}, Key: []byte("k"), Payload: []byte("a")},
			{Origin: record.Origin{Log: 1<<63 | 5, Seq: 88}, Payload: []byte("b")},
		},
	})
	_ = sample("commit_find", &Commit{
		Topic: "orders", Incarnation: "5e1f", Epoch: 1, Find: true,
		Records: []segment.Record{{Origin: record.Origin{Log: 7, Seq: 90}}},
	})
	_ = sample("committed", &Committed{Awaited: true, Receipt: segment.Receipt{
		Base: 12, Had: []segment.Stored{{Origin: record.Origin{Log: 7, Seq: 90}, Offset: 4}},
	}})
)
