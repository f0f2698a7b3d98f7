//go:build !unix

package raft

import "os"

// share does nothing. On this system an open file cannot be replaced, so no lock is needed.
func share(*os.File) error { return nil }

func unlock(*os.File) error { return nil }
