package inspect

// Repair is what "narad repair" can do about a finding.
type Repair uint8

// The repairs.
const (
	NoRepair Repair = iota

	AcceptMetastore // accept a metastore that is older than the clean mark says
	RemoveList      // remove a topic's damaged list of partitions

	CreateWAL        // replace a missing WAL with an empty one
	ForgetSpillLogs  // stop expecting the spill logs that are missing
	AcceptWALExtent  // accept that a WAL lacks its first or last records
	CreateWALSegment // fill a gap between two segments
	RewindWAL        // reconcile a WAL with a checkpoint beyond its end
	KeepWALTail      // move the bytes from the damage on to a .lost file

	CreateTopics       // give missing topics empty directories
	RewriteIncarnation // take a topic's incarnation from the metastore
	CreatePartitions   // give missing partitions empty directories
	AcceptLog          // accept a partition's log as it is
	QuarantineLedger   // set a ledger aside, so that it is rebuilt from the log
)

// AdvisesRepair reports whether the finding sends the operator to "narad repair". That command acts
// on no other finding.
func (f Finding) AdvisesRepair() bool { return f.Repair != NoRepair }

const repairCommand = `"narad repair"`

// remedy keeps a finding's Advice and Repair together, so that they cannot disagree.
type remedy struct {
	text   string
	repair Repair
}

// manual returns advice for damage that "narad repair" leaves alone.
func manual(text string) remedy { return remedy{text: text} }

func restoreOr(repair Repair) remedy {
	text := "Restore the files from a volume snapshot if you have one. " +
		"To continue without them, stop the node and run " + repairCommand + "."
	return remedy{text, repair}
}

// Advice that several findings share.
var (
	noAdvice   = remedy{}
	adviceKeep = manual("Copy the whole data directory first. Then have producers resend " +
		"unconfirmed messages, or restore from a volume snapshot.")
	adviceLost = manual("The server can still run. To get the messages back, " +
		"stop it and restore the file from a volume snapshot.")
	adviceRestore = manual("Stop the node and restore the file from a volume snapshot.")
	adviceNone    = manual("No action needed: the server rewrites the file.")
	adviceState   = manual("The server can still run; expect some redeliveries.")
	adviceLedger  = remedy{
		"Stop the node and run " + repairCommand + ". " +
			`Messages that were acked above the frontier are then delivered again.`,
		QuarantineLedger,
	}
	adviceMeta = manual("Copy the data directory, then restore metastore/ from a volume snapshot. " +
		"The directories under topics/ show which topics existed.")
	adviceReplica = manual(`Start the node, and change no other until "narad cluster status" succeeds. ` +
		"If this may be the last copy, back up the data directory first.")
)
