//go:build !linux

package report

// readSystem is a no-op outside Linux.
func (m *Machine) readSystem(string) {}
