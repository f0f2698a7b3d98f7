package record

import (
	"fmt"
	"sync"

	"github.com/klauspost/compress/zstd"
)

// Level is a zstd compression level. It is not stored, because readers do not need it.
type Level uint8

// The levels, from fastest to smallest output.
const (
	LevelFastest Level = iota
	LevelDefault
	LevelBetter
	LevelBest
)

// String returns the name of the level.
func (l Level) String() string {
	if l > LevelBest {
		return fmt.Sprintf("level %d", uint8(l))
	}
	return levelNames[l]
}

var levelNames = [...]string{
	LevelFastest: "fastest",
	LevelDefault: "default",
	LevelBetter:  "better",
	LevelBest:    "best",
}

// encoders are created on first use. They are stateless and safe to share.
var encoders = [...]func() *zstd.Encoder{
	LevelFastest: newEncoder(zstd.SpeedFastest),
	LevelDefault: newEncoder(zstd.SpeedDefault),
	LevelBetter:  newEncoder(zstd.SpeedBetterCompression),
	LevelBest:    newEncoder(zstd.SpeedBestCompression),
}

func newEncoder(level zstd.EncoderLevel) func() *zstd.Encoder {
	return sync.OnceValue(func() *zstd.Encoder {
		e, err := zstd.NewWriter(nil,
			zstd.WithEncoderCRC(false), // the frame's checksum covers the stored bytes
			zstd.WithEncoderLevel(level),
			zstd.WithLowerEncoderMem(true),
		)
		if err != nil {
			panic("record: zstd: " + err.Error()) // the options are constants
		}
		return e
	})
}

func (l Level) encoder() *zstd.Encoder { return encoders[l]() }
