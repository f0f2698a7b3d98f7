//go:build !unix

package compare

func syncDisks() {}
