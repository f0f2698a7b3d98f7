// Package torture tests real server processes under HTTP load. It repeatedly kills the server with
// SIGKILL, sometimes during recovery, or stops it with SIGTERM, and checks everything that the
// clients observed. Optionally the disk fails for a while or fills up. This package is not a stable
// API.
//
// A cluster follows a [Plan] that kills, stops, freezes, partitions, wipes or replaces its nodes.
//
// SIGKILL leaves all written data in the page cache. Power losses are covered by the simulator and
// by sim/crash.
//
// The clients are those of package traffic, and the history that they record is their judge. This
// package injects the faults and declares them. It also checks what only the owner of the processes
// knows: their exit statuses, their logs, and whether a request may fail at that moment
// (status.go).
package torture
