// Package crash tests how any program recovers from a power loss. It is the implementation of
// "narad-sim crash"; docs/guides/crash.md is the user's guide.
//
//	record    The workload runs on a FUSE passthrough (sim/faultdisk). Its changes, syncs and
//	          "ack" lines form one ordered trace (record.go).
//	replay    Any prefix of the trace can be applied to a sim/disk, which then knows what is
//	          unsynced (trace.go).
//	search    A state is a prefix and a set of lost changes. States are generated in rounds, the
//	          simplest first, written to real directories, and checked (search.go).
//	diagnose  A failing state is reduced to the shortest prefix and the fewest lost changes, which
//	          identify the missing call (diagnose.go).
//
// To avoid false positives, the recording is compared with the real files, the check must pass both
// before and after the workload, and a failure is reported only if it recurs while no other check
// is running.
//
// This package is not a stable API.
package crash
