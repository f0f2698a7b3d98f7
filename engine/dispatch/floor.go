package dispatch

import (
	"math"

	"narad/internal/record"
	"narad/wal"
)

// SpillFloors returns, for each topic that has a spill log, a sequence number of the WAL below
// which none of its spilled messages lies. A message is spilled before the checkpoint passes it, so
// the caller must read the checkpoint first. SpillFloors reads the logs of previous runs once, and
// returns 0 for one that it cannot read.
func (d *Dispatcher) SpillFloors() map[string]uint64 {
	var spills []*spillLog
	d.mu.Lock()
	for _, s := range d.spills {
		if s.queue.spill == s && !s.queue.retired {
			spills = append(spills, s)
		}
	}
	d.mu.Unlock()

	floors := map[string]uint64{}
	for _, s := range spills {
		floor := s.lowestOrigin()
		if other, found := floors[s.at.Topic]; !found || floor < other {
			floors[s.at.Topic] = floor
		}
	}
	return floors
}

// lowestOrigin returns a lower bound on the origins of the records that the log may yet deliver.
func (s *spillLog) lowestOrigin() uint64 {
	s.file.Lock()
	defer s.file.Unlock()
	if !s.inherited {
		return s.lowest
	}
	if s.log == nil && !s.staysOpen() { // open it for this read only (spillfiles.go)
		s.d.permits.write.Acquire()
		defer s.d.permits.write.Release()
		defer s.suspend()
	}
	log, err := s.open()
	if err != nil {
		return 0
	}
	lowest, err := scanOrigins(log)
	if err != nil {
		return 0
	}
	s.lowest = min(s.lowest, lowest)
	s.inherited = false
	return s.lowest
}

// scanOrigins returns the lowest origin from a spill log's durable checkpoint on. A dedup log is
// not in order, so its first record would not do.
func scanOrigins(log *wal.Log) (lowest uint64, err error) {
	_, durable := log.Checkpoint()
	reader := log.NewReader(durable)
	defer reader.Close()
	lowest = math.MaxUint64
	for {
		_, payload, ok, err := reader.Next()
		if err != nil || !ok {
			return lowest, err
		}
		origin, _, err := record.ParseSpilled(payload)
		if err != nil {
			return 0, err
		}
		lowest = min(lowest, origin.Seq)
	}
}
