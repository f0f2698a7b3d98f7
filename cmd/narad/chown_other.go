//go:build !unix

package main

func keepingOwner(_ string, change func() error) error { return change() }
