package metrics

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestOrphansAreOnlyDirectoriesOfDeletedTopics(t *testing.T) {
	const id = "0123456789abcdef"
	r := newRig(t, Config{})
	r.topic("jobs.stale-mail", 1)
	r.topic("jobs.stale-"+id, 1)
	for _, name := range []string{"gone.stale-" + id, "old.stale-mail.kept-" + id} {
		require.NoError(t, os.Mkdir(filepath.Join(r.dir, "topics", name), 0o700))
	}
	r.poll()
	require.Equal(t, 1.0, value(t, gather(t, r), "narad_orphan_topic_dirs", ""))
}
