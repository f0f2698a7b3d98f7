package cost

// labels has the figures in the order of a table's rows, each with its name and its definition.
var labels = []struct {
	Figure
	text, meaning string
}{
	{Jobs, "jobs", "Messages that were accepted from the first produce to the end of the last step."},
	{Syncs, "syncs per job", "Syncs of files and directories on all nodes, divided by the jobs."},
	{Written, "bytes written per job", "Bytes written to files on all nodes, divided by the jobs. " +
		"This includes the zeros that preallocate a file."},
	{Read, "bytes read per job", "Bytes read from files on all nodes, even from the page cache, " +
		"divided by the jobs."},
	{NameChanges, "name changes per job", "Creations, renames and removals, divided by the jobs."},
	{FileCalls, "file calls per job", "File calls of any kind, divided by the jobs."},
	{Stored, "KiB stored at the end", "The sizes of all files after the last step, without the " +
		"reserve of free space."},
	{Duplicates, "duplicates", "Deliveries of a message after its first, unless a consumer gave it back."},
	{UndoneAcks, "undone acks", "Acked messages that came back after the scenario's own faults."},
	{AcksAtRisk, "acks at risk, most", "The most acks that a power loss would have undone, at any " +
		"of the moments that were tried."},
	{TimeAtRisk, "ack at risk, longest ms", "The age of the oldest ack that a power loss would have " +
		"undone, at any of the moments that were tried."},
	{ProduceP50, "produce p50, ms", median + produceTime},
	{ProduceP99, "produce p99, ms", tail + produceTime},
	{DeliveryP50, "to delivery p50, ms", median + deliveryTime},
	{DeliveryP99, "to delivery p99, ms", tail + deliveryTime},
	{AckP50, "ack p50, ms", median + ackTime},
	{AckP99, "ack p99, ms", tail + ackTime},
}

const (
	median = "The median time "
	tail   = "The 99th percentile of the time "

	produceTime  = "from a produce's arrival at the node to its response."
	deliveryTime = "from a produce's arrival at the node to the message's first delivery."
	ackTime      = "from an ack's arrival at the node to its response."
)
