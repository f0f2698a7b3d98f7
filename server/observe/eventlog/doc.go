// Package eventlog turns a node's typed events into log lines for its operator.
//
// This package is not a stable API.
//
// Logging never delays the node. The engine emits events while holding locks, so [Log] queues them
// for a goroutine of its own, and [Output] buffers the text for a reader that may be slow or gone.
// When either falls behind, it drops lines and later logs how many.
//
// Per-message and per-tick events are logged at debug level. Events that need an operator, or
// explain a loss or a redelivery, are warnings or errors. Repeated warnings and errors are
// rate-limited, except for those that record lost messages. What an absent peer causes is logged
// once a minute for all of its partitions. Payloads and keys are never logged.
package eventlog
