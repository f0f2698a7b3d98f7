//go:build !linux

package main

import "io"

// hasUnread reports false, because only Linux is known to tell a pipe's writer what is left in it.
func hasUnread(io.Writer) (bool, error) { return false, nil }
