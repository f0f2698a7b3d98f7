//go:build unix

package main

import "syscall"

// restrictUmask makes new files private to the process's user, even if a library asks for wider
// permissions.
func restrictUmask() { syscall.Umask(0o077) }
