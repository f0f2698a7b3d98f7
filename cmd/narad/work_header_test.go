package main

import (
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestWorkReadsAHeaderFileAsEditorsSaveIt(t *testing.T) {
	parse := func(text string) (http.Header, error) {
		path := filepath.Join(t.TempDir(), "headers")
		require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
		return parseRequestHeaders([]string{"@" + path})
	}
	header, err := parse("\ufeffA: 1 \r\n\r\nB: 2\r\n")
	require.NoError(t, err)
	require.Equal(t, http.Header{"A": {"1"}, "B": {"2"}}, header)

	for _, text := range []string{"\n", "A: \xfc", "A: " + strings.Repeat("x", maxHeaderFile)} {
		_, err := parse(text)
		require.ErrorContains(t, err, "headers")
	}
}
