package server

import (
	"errors"
	"io/fs"
	"net/http"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/server/broker"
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

func TestCodesHaveStatuses(t *testing.T) {
	for _, code := range broker.Codes() {
		require.Contains(t, statuses, code)
	}
}

func TestErrorHeaders(t *testing.T) {
	s := newServed(t, settings{})
	s.topic(`"name":"t"`)
	for code, r := range map[string]reply{
		"route_not_found":        s.get("/nowhere"),
		"method_not_allowed":     s.do("PUT", "/v1/topics", nil, asClient),
		"unsupported_media_type": s.do("POST", "/v1/topics/t/produce", []byte("x")),
		"topic_not_found":        s.post("/v1/topics/absent/produce", "x"),
		"topic_exists":           s.post("/v1/topics", `{"name":"t"}`),
		"lease_gone":             s.post("/v1/topics/t/ack?receipt_handle=0:0:1", ""),
	} {
		require.Equal(t, code, r.header.Get(codeHeader))
		require.Equal(t, "no_effect", r.header.Get(outcomeHeader), code)
	}

	r := s.post("/v1/topics/t/ack", `{"receipt_handles":["0:0:1","x"]}`)
	require.Empty(t, r.header.Get(codeHeader))
	require.Regexp(t, `"code":"lease_gone","outcome":"no_effect"},.*"code":"invalid_argument","outcome":"no_effect"}]`, r.body)
}
