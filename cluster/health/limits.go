package health

import (
	"cmp"
	"fmt"

	"narad/cluster"
)

// Names of the limits that hold back a partition's messages.
const (
	LimitInFlight   = "max_in_flight_per_partition"
	LimitAckedAhead = "max_acked_ahead_per_partition"
	LimitDying      = "dying_messages"
	LimitLookahead  = "lookahead"
	LimitFair       = "fair_backlog"
)

// remedies has the limits that refuse requests, by the names in docs/reference/limits.md.
var remedies = map[string]string{
	"connections": "raise http.max_connections, and ulimit -n and the memory that cap it, " +
		"or use fewer connections",
	"auxiliary_connections": "use fewer connections to the listeners for metrics and profiles",

	"tls_handshakes":     "reuse connections, or use an ECDSA certificate",
	"consumes":           "raise http.max_consume_in_flight_per_identity, or poll from fewer workers",
	"produces":           "raise http.max_produce_in_flight_per_identity, or send batches",
	"body_memory":        "add memory, or look for clients that are slow to send or to read",
	"decoding_memory":    "add memory, or send fewer large topic files, schemas and validated messages at a time",
	"batch_bodies":       "raise http.max_batch_body_bytes_in_flight, or send smaller batches",
	"metadata_responses": "send fewer lists and descriptions at once, and read them promptly",
	"metadata_changes":   "send fewer changes at once",
	"decompression":      "add CPUs",
	"cpu":                "add CPUs, or send fewer large requests at once",
	"forwarding":         "consume and ack in batches, and look for a slow node",
	"partitions":         "raise ulimit -n, or add nodes",
	"children":           "have an admin attach the child",
	"schema_bytes":       "use smaller schemas, or have an admin set them",
	"large_validations":  "add CPUs, or send smaller messages",
	"heavy_validations":  "add CPUs, or simplify the schema",
	"failed_logins":      "correct the client's password, and behind a proxy set http.trusted_proxies",
}

// Remedy says what to do about a limit.
func Remedy(l cluster.ReachedLimit) string {
	switch l.Name {
	case LimitInFlight:
		return `ack sooner, or raise it with "narad topic edit ` + l.Topic + ` --max-in-flight N"`
	case LimitAckedAhead:
		return AheadRemedy(l.Topic)
	case LimitLookahead:
		return `131,072 messages of a partition are in backoff or wait for their key; fix the jobs that ` +
			`fail or hang, or move failed ones aside with "narad topic edit ` + l.Topic +
			` --max-deliveries N --dead-letter TOPIC"`
	case LimitFair:
		return "too many keys of a partition have a backlog; raise any limit that they wait for, " +
			"or add partitions or memory"
	case LimitDying:
		return "make its dead-letter topic available"
	}
	return cmp.Or(remedies[l.Name], "see docs/reference/limits.md") // from a later release
}

// limitProblem describes a limit that a node has reached.
func limitProblem(node string, l cluster.ReachedLimit) Problem {
	effect := "has recently refused or delayed requests"
	if l.Topic != "" {
		effect = "is holding back messages of " + l.Topic
	}
	text := fmt.Sprintf("%s %s at its limit on %s: %s.", node, effect, l.Name, Remedy(l))
	return Problem{Topic: l.Topic, Text: text}
}
