//go:build !linux

package load

// TreeReads returns what the given processes and their descendants have read, or zeros on systems
// where it is unknown.
func TreeReads(...int) Reads { return Reads{} }

// Evict removes the files below dir from the page cache. It does nothing on this system.
func Evict(string) error { return nil }
