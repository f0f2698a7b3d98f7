//go:build !unix

package metaraft

import "os"

// lockShared does nothing: on this system an open file cannot be replaced, so no lock is needed.
func lockShared(*os.File) error { return nil }

func unlock(*os.File) error { return nil }
