package check

import (
	"narad/engine"
	"narad/engine/dispatch"
	"narad/engine/event"
	"narad/segment"
	"narad/sim"
	"narad/wal"
)

// This file tells which events are alarms about damaged data. A crash alone must not raise one, so
// the workloads fail if they see an alarm without having damaged anything.

// IsAlarm reports whether an event tells the operator that synced data is corrupt or missing.
func IsAlarm(v engine.Event) bool {
	switch v := v.(type) {
	case event.WAL:
		switch v.Event.(type) {
		case wal.Damaged, wal.NamesLost, wal.CheckpointIgnored:
			return true
		}
	case event.Log:
		recovered, _ := v.Event.(segment.Recovered)
		_, corrupt := v.Event.(segment.CorruptRead)
		return corrupt || recovered.Gap > 0
	case event.LedgerLost:
		return v.Cause != event.LossTorn // a torn tail loses only the ack window
	case event.ClockMarkIgnored:
		return !sim.IsIOError(v.Err) // a failed read says nothing about the contents
	case dispatch.SpillDamaged, event.CleanMarkIgnored, event.SectorsLost, event.ScrubFound:
		return true
	}
	return false
}
