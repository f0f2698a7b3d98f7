package statefile

// The directories that hold messages on their way to a partition, relative to the data directory.
const (
	IngressDir = "ingress"
	WALDir     = IngressDir + "/produce"
	SpillDir   = IngressDir + "/parked"  // a directory for each spill log
	RerouteDir = IngressDir + "/detours" // the reroute markers
)
