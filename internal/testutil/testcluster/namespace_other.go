//go:build !linux

package testcluster

import (
	"errors"
	"os/exec"
)

// InHub fails: only Linux has network namespaces.
func InHub() (*exec.Cmd, error) { return nil, errors.New("testcluster: network namespaces need Linux") }

// Namespaces returns nil.
func Namespaces() Cuttable { return nil }
