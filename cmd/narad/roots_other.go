//go:build !linux

package main

// addFallbackRoots does nothing, because only the Linux image lacks root certificates.
func addFallbackRoots() {}
