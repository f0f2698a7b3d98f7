package wire

import (
	"narad/internal/record"
	"narad/segment"
)

var (
	_ = sample("fanout_copy", &Copy{
		To: ChildPartition{"audit", "5e1f", 2},
		Records: []segment.Record{
			{Origin: record.Origin{Log: 1<<63 | 7, Seq: 90}, Key: []byte("k"), Payload: []byte("a")},
		},
	})
	_ = sample("fanout_copy_to_incarnation", &Copy{
		To: ChildPartition{"audit", "5e1f", 2}, ChildID: "c41d",
		Records: []segment.Record{{Origin: record.Origin{Log: 7, Seq: 90}, Payload: []byte("a")}},
	})
	_ = sample("fanout_count", &CountCopies{ChildPartition{"audit", "5e1f", 2}, record.Origin{Log: 7}, 9})
	_ = sample("fanout_copied", &Copied{3})
	_ = sample("fanout_about_parent", &AboutParent{"orders", "5e1f", 40})
	_ = sample("fanout_partitions", &ParentPartitions{[]ParentPartition{{
		Partition: 1, Node: "n2", Lineage: 3, Oldest: 4, End: 9, Frontier: -1,
		Cursors: []ChildCursor{{"5e1f", 7, 1, 250, true, []byte("{}")}},
	}}})
)
