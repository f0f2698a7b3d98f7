package storetest

import "fmt"

// coverage counts what runs have done.
type coverage struct {
	ops, processCrashes, powerLosses int64
	changes, written, read           int64 // file calls that change something, and bytes
}

func (c *coverage) add(d coverage) {
	c.ops += d.ops
	c.processCrashes += d.processCrashes
	c.powerLosses += d.powerLosses
	c.changes += d.changes
	c.written += d.written
	c.read += d.read
}

func (c coverage) crashes() int64 { return c.processCrashes + c.powerLosses }

func (c coverage) String() string {
	return fmt.Sprintf("%d operations, %d power losses and %d process crashes",
		c.ops, c.powerLosses, c.processCrashes)
}

// vacuous says why runs that have all passed prove nothing, or returns "".
func (c coverage) vacuous() string {
	switch {
	case c.crashes() == 0:
		return "nothing has crashed. Open and use the store inside T.CrashLoop."
	case c.changes == 0:
		return "the store has never written to the simulated disk. Give it NewOS(e) or e.FS() " +
			"for the Env that CrashLoop passes, and use neither package os nor env.OS."
	case c.written > 0 && c.read == 0:
		return "the store has never read a file. Begin each boot by recovering it, and " +
			"comparing what it has with what it had confirmed."
	}
	return ""
}
