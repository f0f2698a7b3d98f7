package wire

import (
	"testing"

	"github.com/stretchr/testify/require"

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
	_ = sample("commit_fields", &Commit{Topic: "orders", Incarnation: "5e1f", Epoch: 1, Records: withFields})
	_ = sample("copy_fields", &Copy{To: ChildPartition{"audit", "e1", 2}, Records: withFields})
	_ = sample("commit_find", &Commit{
		Topic: "orders", Incarnation: "5e1f", Epoch: 1, Find: true,
		Records: []segment.Record{{Origin: record.Origin{Log: 7, Seq: 90}}},
	})
	_ = sample("committed", &Committed{Awaited: true, CommitResult: segment.CommitResult{
		Base: 12, Had: []segment.Stored{{Origin: record.Origin{Log: 7, Seq: 90}, Offset: 4}},
	}})
)

var withFields = []segment.Record{
	{Payload: []byte("a")},
	{Payload: []byte("b"), Fields: (&record.Attributes{ID: "id", DelayMs: 5}).Append(nil)},
}

func TestBadFieldsAreRefused(t *testing.T) {
	for _, fields := range []record.Fields{{9}, record.AppendField(nil, record.FieldOrigins, nil)} {
		records := []segment.Record{{Payload: []byte("a"), Fields: fields}}
		for _, m := range []Message{&Commit{Records: records}, &Copy{Records: records}} {
			require.ErrorIs(t, Decode(Append(nil, m), blank(m)), ErrMalformed)
		}
	}
}
