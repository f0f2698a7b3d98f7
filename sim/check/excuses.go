package check

// Excuse is a deviation from fault-free behaviour, and the cause that permits it.
type Excuse struct {
	What  string
	Cause Cause
}

// Excuse reports whether cause is set, and if so counts its use for the deviation named what. Every
// check that tolerates a deviation goes through it, so that a campaign can report how much it
// tolerated and why.
func (n *Node) Excuse(what string, cause Cause) bool {
	if cause != "" {
		n.Excuses[Excuse{what, cause}]++
	}
	return cause != ""
}
