// Package report explains a simulation run, as a text trace or as a self-contained HTML page.
//
// [Record] runs a case and captures everything observable. [Recording.Focus] identifies the subject
// of the failure: a node, a partition, offsets, WAL records and messages. [Recording.Trace] lists
// only the events about that subject. [Recording.Explore] reruns the case without each call or
// fault in turn to find out which ones the failure requires. [Recording.Story] follows the message
// that went wrong through every node and file, in about a page. [Recording.HTML] begins with that
// story, shows the trace as a sequence diagram, and plots the whole run over virtual time: lanes
// for clients, engine tasks, files and faults, and each partition's frontier, high watermark,
// leases and consumer.ahead slots.
//
// [Causes] explains a run of a scenario file that has violated nothing, by the scenario's names.
//
// [CrashHTML] and [CostsHTML] present the results of packages crash and cost in the same style.
//
// This package is not a stable API.
package report
