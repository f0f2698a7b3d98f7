package check

// Waiver is a deviation from fault-free behaviour, and the cause that permits it.
type Waiver struct {
	What  string
	Cause Cause
}

// Waive reports whether cause is set, and if so counts its use for the deviation named what. Every
// check that tolerates a deviation goes through it, so that a campaign can report how much it
// tolerated and why.
func (n *Node) Waive(what string, cause Cause) bool {
	if cause != "" {
		n.Waivers[Waiver{what, cause}]++
	}
	return cause != ""
}
