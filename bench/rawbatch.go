package bench

import (
	"os"
	"sync"
	"sync/atomic"
	"time"

	"narad/bench/report"
	"narad/engine"
	"narad/env/vfs"
)

// RawBatchTitle is the title of the section that RawBatches returns.
const RawBatchTitle = "Embedded produce of batches, compared with a bare write and sync"

// Parameters of RawBatches.
const (
	rawBatchWriters = 16
	rawBatch        = 100
	rawBatchSize    = 256
	rawBatchWrite   = 1 << 20 // bytes per write in the bare loop
)

// RawBatchTurns is the result of RawBatches, with one value per turn.
type RawBatchTurns struct {
	// Produces is the message rate, including the time to dispatch everything to partitions.
	Produces []float64 `json:"produces_per_second"`
	Bare     []float64 `json:"bare_bytes_per_second"`
	// Ratio is twice the payload throughput divided by the bare loop's throughput.
	Ratio report.Ratio `json:"ratio"`
}

// RawBatches compares batch produces to an embedded engine with a bare loop that writes and syncs 1
// MiB in a prewritten file. The engine writes each message twice, to the WAL and to its partition,
// and both writes are timed. Engine and loop are measured alternately.
func RawBatches(o Options) (s report.Section, err error) {
	s = report.Section{Title: RawBatchTitle, Table: report.Table{
		Columns: []string{"", "messages/s", "MB/s of payload, twice", "bare loop, MB/s", "engine ÷ bare"},
	}}
	s.Notes = []string{"Medians of the turns. The engine also writes headers and other data, " +
		"which do not count."}
	var t RawBatchTurns
	if err := o.rawBatchTurns(&t); err != nil {
		return s, err
	}
	rate := report.Median(t.Produces)
	s.Table.Add("16 writers, batches of 100 × 256 B", rate, rate*2*rawBatchSize/1e6,
		report.Median(t.Bare)/1e6, t.Ratio)
	s.Data = []RawBatchTurns{t}
	return s, nil
}

func (o Options) rawBatchTurns(t *RawBatchTurns) error {
	dir, err := os.MkdirTemp(o.Dir, "rawbatch-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	e, err := openRaw(dir, true)
	if err != nil {
		return err
	}
	defer e.Close()
	root, err := vfs.OS{}.OpenRoot(dir, false)
	if err != nil {
		return err
	}
	defer root.Close()
	block := make([]byte, rawBatchWrite)
	bare, err := newBareLoop(root, "bare", block, pick(o, int64(4<<20), int64(64<<20)))
	if err != nil {
		return err
	}
	defer bare.close()
	length := pick(o, 100*time.Millisecond, 500*time.Millisecond)
	var ratios []float64
	for range pick(o, 1, 9) {
		a, err := loopFor(length, bare.write)
		if err != nil {
			return err
		}
		rate, err := batchesFor(length, e)
		if err != nil {
			return err
		}
		bytes := a.rate() * rawBatchWrite
		t.Bare, t.Produces = append(t.Bare, bytes), append(t.Produces, rate)
		ratios = append(ratios, rate*2*rawBatchSize/bytes)
	}
	t.Ratio = report.Ratio(report.Median(ratios))
	return nil
}

// batchesFor produces batches for d and returns messages per second, including the time to dispatch
// them to partitions.
func batchesFor(d time.Duration, e *engine.Engine) (rate float64, err error) {
	payload := make([]byte, rawBatchSize)
	batch := make([]engine.Message, rawBatch)
	for i := range batch {
		batch[i] = engine.Message{Payload: payload}
	}
	var group sync.WaitGroup
	var count atomic.Int64
	var failed atomic.Pointer[error]
	begin := time.Now()
	for range rawBatchWriters {
		group.Go(func() {
			for time.Since(begin) < d && failed.Load() == nil {
				if err := e.ProduceBatch("t", batch); err != nil {
					failed.Store(&err)
					return
				}
				count.Add(rawBatch)
			}
		})
	}
	group.Wait()
	if err := failed.Load(); err != nil {
		return 0, *err
	}
	awaitDispatch(e)
	return float64(count.Load()) / time.Since(begin).Seconds(), nil
}
