//go:build !unix

package metrics

import "errors"

// diskSpace is not supported on this system.
func diskSpace(string) (available, total uint64, err error) { return 0, 0, errors.ErrUnsupported }
