// Package tracing follows each message from accept to ack as one OpenTelemetry trace:
//
//	message       accepted … acked
//	├─ dispatch   accepted … visible in its partition
//	├─ wait       visible or nacked … delivered
//	└─ process    delivered … acked, nacked or redelivered; one per delivery
//
// The spans are built from the engine's events, so a message carries no trace context. Topic,
// partition and offset identify a stored message. After a restart, the trace of an older message
// begins with its next event. The sampler decides at the beginning of a trace whether it is
// recorded.
//
// Tracing is off unless the standard OTEL_* environment variables turn it on.
//
// This package is not a stable API.
package tracing
