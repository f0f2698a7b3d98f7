package wire

import (
	"time"

	"narad/segment"
)

var (
	_ = sample("place", &Place{"orders", "5e1f", 2, 3})
	_ = sample("manifest", &Manifest{
		Files: []segment.File{{Base: 0, Size: 4200}, {Base: 90, Size: 17}}, End: 91,
		Committed: 7, Ahead: []int64{9, 80}, Cursors: []byte("c"), PresentMs: 1700000000000, Sealed: true,
	})
	_ = sample("chunk_request", &ChunkRequest{Place{"orders", "5e1f", 2, 3}, 90, 4, 13, true, ""})
	_ = sample("manifest_ledger", &Manifest{End: 91, Committed: 7, Ledger: []byte("NLDG")})
	_ = sample("chunk_request_run", &ChunkRequest{Place: Place{"orders", "5e1f", 2, 3}, Size: 32, Run: "ledger-00000000000000ff.run"})
	_ = sample("chunk", &Chunk{[]byte("frames"), 0xfedcba98})
	_ = sample("holds", &Holds{91})
	_ = sample("silence", &Silence{2 * time.Minute})
)
