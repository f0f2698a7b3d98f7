//go:build !unix

package client

import "syscall"

const canProbe = false

func isQuiet(syscall.RawConn) bool { return false }
