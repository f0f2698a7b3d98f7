package broker

import (
	"errors"
	"time"

	"narad/internal/metastore"
	"narad/server/broker/auth"
	"narad/server/internal/admit"
)

// Names of the limits, as they appear in responses, in metrics and in docs/reference/limits.md.
// cluster/health has a remedy for each.
const (
	limitConnections = "connections"
	limitAuxiliary   = "auxiliary_connections"
	limitHandshakes  = "tls_handshakes"
	limitConsumes    = "consumes"
	limitProduces    = "produces"
	limitMemory      = "body_memory"
	limitDecoding    = "decoding_memory"
	limitBatchBodies = "batch_bodies"
	limitReads       = "metadata_responses"
	limitDecoders    = "decompression"
	limitCPU         = "cpu"
	limitForwarding  = "forwarding"
	limitChanges     = "metadata_changes"
	limitPartitions  = "partitions"
	limitChildren    = "children"
	limitSchemas     = "schema_bytes"
)

// Sizes, in bytes, by which a front accounts for its own work.
const (
	// LargeWork is the size from which parsing, validating or encoding a body needs a CPU slot.
	LargeWork = 16 << 10
	// BatchUnit is the part of a batch body that is free, and the unit for charging the rest.
	BatchUnit = 1 << 20
	// LargestRead is the size of the largest metadata response, a full schema history.
	LargestRead = 4 << 20
	// PartitionReadBytes is the memory needed to gather and encode one partition's statistics.
	PartitionReadBytes = 2 << 10
)

const (
	// admitTimeout is the longest wait for a share. It is shorter than the server's default read
	// timeout.
	admitTimeout = 3 * time.Second
	// stallGrace is how long a client may take over a body or a response before it can lose its
	// memory to a tenant that holds less.
	stallGrace = time.Second

	// freeDecoding is the memory that a call may take for decoding without a reservation.
	freeDecoding = 256 << 10

	// maxReadBytes limits all metadata responses in transit.
	maxReadBytes = 64 << 20

	// forwardSlots limits the consumes and acks that a cluster node works on at once, which keeps
	// the owners' first-come queues short. A request stops counting once it parks or after
	// forwardHold, so that an unresponsive owner cannot hold the slots.
	forwardSlots = 256
	acksPerSlot  = 8 // in a batch
	forwardHold  = 100 * time.Millisecond

	// maxChanges limits one user's concurrent metadata changes, because they are applied one at a
	// time, in order of arrival.
	maxChanges = 8

	// maxCursors limits fan-out cursors per node. It exceeds what one parent can have.
	maxCursors = 16384

	// schemaHeadroom is the part of the schema quota that is left to admins, and to users whose
	// topics hold at most a quarter of it.
	schemaHeadroom = 32 << 20

	// Rate limits on metadata changes, applied while other tenants are active. A tenant may sustain
	// 200 new partitions a second, each of which takes several syncs on first use, or 1 MB of
	// request bodies.
	partitionCost  = 5 * time.Millisecond
	changeByteCost = time.Microsecond

	// Rate limits on failures: a tenant may sustain 4, 20 and 1000 of them a second. A failure is
	// answered quickly, so a client that retries at once would otherwise keep a CPU busy.
	loginCost    = time.Second / 4
	refusalCost  = time.Second / 20
	staleAckCost = time.Millisecond
)

// Limits holds the resources that all fronts of a node share. A nil pool is unlimited. Fronts use
// them through a [Call]; the fields are exported so that tests can watch and shrink them.
type Limits struct {
	Connections                 *admit.Pool
	Consumes, Produces, Changes *admit.Pool // requests in flight, per tenant
	Extras                      *admit.Pool // see ReceiveRequest.Flexible
	Handshakes                  *admit.Pool // slots, shared among addresses
	Decoders, CPU, Forwarding   *admit.Pool // slots
	// Memory covers request bodies and messages, so that clients cannot push a node past its
	// machine or container limit. While a request waits, its body stays in the socket buffers.
	Memory, BatchBodies, Reads *admit.Pool
	Decoding                   *admit.Pool // see [Call.ReserveDecoding]

	Timeout     time.Duration // the longest wait for a share
	Cursors     int64         // the quota of fan-out cursors, per node
	SchemaBytes admit.Limit   // the quota of stored schemas

	Failures, ChangeRate *admit.Pacer
	Activity             *admit.Activity // of produces, receives and acks

	refused func(limit string) // counts a refusal
}

func newLimits(o *Options, clustered bool) Limits {
	l := Limits{
		Timeout:    admitTimeout,
		Cursors:    maxCursors,
		Failures:   &admit.Pacer{Env: o.Env, Burst: 8 * time.Second, MaxDelay: time.Second},
		ChangeRate: &admit.Pacer{Env: o.Env, Burst: time.Second, MaxDelay: maxChanges * time.Second},
		Activity:   admit.NewActivity(o.Env),
		refused:    func(string) {},
	}
	if o.Observer != nil {
		l.refused = o.Observer.Refused
	}
	pool := func(limit admit.Limit) *admit.Pool {
		if limit.Capacity <= 0 && limit.PerTenant <= 0 {
			return nil
		}
		limit.Env, limit.Refused = o.Env, l.refused
		return admit.NewPool(limit)
	}

	l.Connections = pool(admit.Limit{Name: limitConnections, Capacity: int64(o.MaxConnections)})
	l.Consumes = pool(admit.Limit{Name: limitConsumes, PerTenant: int64(o.MaxConsumesPerIdentity)})
	l.Extras = pool(admit.Limit{Name: limitConsumes, PerTenant: int64(o.MaxConsumesPerIdentity)})
	l.Produces = pool(admit.Limit{Name: limitProduces, PerTenant: int64(o.MaxProducesPerIdentity)})
	l.Changes = pool(admit.Limit{Name: limitChanges, PerTenant: maxChanges})

	l.Memory = pool(admit.Limit{Name: limitMemory, Capacity: o.MemoryBytes, Headroom: o.MemoryBytes / 4})
	l.Decoding = pool(admit.Limit{Name: limitDecoding, Capacity: o.MemoryBytes, Headroom: o.MemoryBytes})
	l.BatchBodies = pool(admit.Limit{Name: limitBatchBodies, Capacity: o.MaxBatchBodyBytes})
	reads := int64(maxReadBytes)
	if o.MemoryBytes > 0 {
		reads = max(min(reads, o.MemoryBytes/2), 2*LargestRead)
	}
	l.Reads = pool(admit.Limit{Name: limitReads, Capacity: reads, Headroom: 4 * LargestRead})
	l.SchemaBytes = admit.Limit{
		Name: limitSchemas, Refused: l.refused,
		Capacity: metastore.MaxTotalSchemaBytes - schemaHeadroom, Headroom: schemaHeadroom,
	}

	// Decoding is CPU-bound and each decoder needs memory for its window, so more would not help.
	// One tenant leaves a processor to the others, whose requests would otherwise await preemption.
	cpus := int64(admit.CPUs())
	l.Decoders = pool(admit.Limit{Name: limitDecoders, Capacity: cpus, PerTenant: max(cpus-1, 1)})
	l.CPU = pool(admit.Limit{Name: limitCPU, PerTenant: max(cpus/2, 1)})
	// Anyone can start a TLS handshake, so all of them together get half the processors.
	l.Handshakes = pool(admit.Limit{Name: limitHandshakes, Capacity: max(cpus/2, 1)})
	if clustered {
		l.Forwarding = pool(admit.Limit{Name: limitForwarding, Capacity: forwardSlots, Headroom: forwardSlots / 2})
	}
	return l
}

// refusals holds the error for each limit that has a code or a text of its own.
var refusals = map[string]Error{
	limitConsumes: {Code: CodeTooManyRequests, RetryAfter: time.Second,
		Text: "too many consumes in flight for this client"},
	limitProduces: {Code: CodeTooManyRequests, RetryAfter: time.Second,
		Text: "too many produces in flight for this client"},
	auth.LimitFailures: {Code: CodeTooManyRequests, RetryAfter: 12 * time.Second,
		Text: auth.ErrTooMany.Error()},
	limitMemory: {Code: CodeOverloaded,
		Text: "the server is out of memory for request and response bodies; retry"},
	limitBatchBodies: {Code: CodeOverloaded,
		Text: "batch produce bodies in flight on this node are at their limit; retry"},
	limitPartitions: {Code: CodeQuotaExceeded, Text: "the limit on partitions has been reached: " +
		"delete topics, or ask an operator to raise the limit on open files (ulimit -n)"},
	limitChildren: {Code: CodeQuotaExceeded,
		Text: "the limit on children has been reached: detach some, or ask an admin to attach this one"},
	limitSchemas: {Code: CodeQuotaExceeded, Text: "schema budget exceeded: the rest is reserved " +
		"for other users; delete topics with large schemas"},
}

// refusalError gives an [admit.Refusal] its code, and passes other errors through.
func refusalError(err error) error {
	refusal, refused := errors.AsType[*admit.Refusal](err)
	_, hasCode := errors.AsType[*Error](err)
	if !refused || hasCode {
		return err
	}
	e, known := refusals[refusal.Limit]
	if !known {
		e = Error{Code: CodeOverloaded, Text: refusal.Error() + "; retry"}
	}
	e.Fields = map[string]any{"limit": refusal.Limit}
	e.Cause = refusal
	return &e
}
