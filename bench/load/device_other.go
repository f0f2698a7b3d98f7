//go:build !linux

package load

func deviceOf(string) Device { return Device{} }
