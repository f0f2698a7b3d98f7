package server

import (
	"errors"
	"io/fs"
	"net/http"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/engine"
)

// The response mentions the open file limit but no file name. A produce stays a 500, because part
// of its batch may be stored.
func TestOutOfFiles(t *testing.T) {
	for _, limit := range []error{syscall.EMFILE, syscall.ENFILE} {
		cause := &fs.PathError{Op: "open", Path: "secret", Err: limit}
		for kind, status := range map[error]int{nil: 503, engine.ErrRefused: 503, engine.ErrProduceFailed: 500} {
			err := errors.Join(kind, cause)
			require.Equal(t, status, statusOf(err))
			require.Contains(t, textOf(err), "too many open files")
			require.NotContains(t, textOf(err), "secret")
		}
	}
}

func TestFullDiskIsNamed(t *testing.T) {
	full := &fs.PathError{Op: "write", Path: "incarnation.tmp", Err: syscall.ENOSPC}
	require.Equal(t, http.StatusServiceUnavailable, statusOf(full))
	require.Contains(t, textOf(full), "disk is full")
	require.NotContains(t, textOf(full), full.Path)
	// A produce that may have been stored must not look safe to retry.
	require.Equal(t, http.StatusInternalServerError, statusOf(errors.Join(engine.ErrProduceFailed, full)))
}
