package mutants

import (
	"os"
	"path"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/require"
)

const (
	syncSource = `package wal

func (l *Log) commit() error {
	// Sync before acknowledging.
	if err := l.file.Sync(); err != nil {
		return wrap("sync", err)
	}
	l.durable = l.written
	return nil
}
`
	syncPatch = `mutant: the log is not synced
symptom: a power loss drops accepted messages
rule: WAL-02
test: ./wal TestCommit

diff --git a/wal/commit.go b/wal/commit.go
--- a/wal/commit.go
+++ b/wal/commit.go
@@ -3,6 +3,6 @@
 func (l *Log) commit() error {
 	// Sync before acknowledging.
-	if err := l.file.Sync(); err != nil {
+	if err := l.file.Flush(); err != nil {
 		return wrap("sync", err)
 	}
 	l.durable = l.written
`
)

func TestRefresh(t *testing.T) {
	edit := func(pairs ...string) string { return strings.NewReplacer(pairs...).Replace(syncSource) }
	for name, c := range map[string]struct {
		file, source string
		other        string // a second file in the package
		foreign      string // a file in another package
		wantErr      string
	}{
		"current":         {file: "wal/commit.go", source: syncSource},
		"moved":           {file: "internal/log/log.go", source: syncSource},
		"reworded":        {file: "wal/commit.go", source: edit("Sync before", "One.\n\t// Two", `"sync"`, `"fsync"`)},
		"renamed":         {file: "wal/commit.go", source: edit("l.", "w.", "(l ", "(w ", "file", "segment")},
		"context changed": {file: "wal/commit.go", source: edit("l.durable = l.written", "l.advance()")},
		"similar code": {
			file: "wal/log.go", source: edit("durable", "synced"), other: edit("commit", "stop", "Sync", "Close"),
		},
		"rewritten, with a lookalike in another package": {
			file: "wal/commit.go", source: edit("Sync()", "Sync(true)"), foreign: syncSource, wantErr: "no unique match",
		},
		"ambiguous": {file: "wal/log.go", source: syncSource, other: syncSource, wantErr: "no unique match"},
		"rewritten": {file: "wal/commit.go", source: edit("Sync()", "Sync(true)"), wantErr: "no unique match"},
	} {
		t.Run(name, func(t *testing.T) {
			root, pkg := t.TempDir(), path.Dir(c.file)
			require.NoError(t, os.CopyFS(root, fstest.MapFS{
				c.file:               {Data: []byte(c.source)},
				"segment/log.go":     {Data: []byte(c.foreign)},
				pkg + "/other.go":    {Data: []byte(c.other)},
				pkg + "/wal_test.go": {Data: []byte("func TestCommit(t *testing.T) {}")},
			}))
			tree, err := ReadTree(root)
			require.NoError(t, err)
			old, err := Parse("m", []byte(syncPatch))
			require.NoError(t, err)

			m, err := tree.Refresh(old)
			if c.wantErr != "" {
				require.ErrorContains(t, err, c.wantErr)
				return
			}
			require.NoError(t, err)
			require.Equal(t, name == "current", m.String() == syncPatch)
			require.Equal(t, "./"+pkg, m.Package)
			require.Equal(t, pkg+"/m.patch", m.Path())
			mutated, err := m.Mutated(root)
			require.NoError(t, err)
			require.Equal(t, strings.Replace(c.source, "Sync()", "Flush()", 1), string(mutated[c.file]))
		})
	}
}
