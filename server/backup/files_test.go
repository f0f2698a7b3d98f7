package backup

import (
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// entriesIn returns the paths of all files and directories below dir.
func entriesIn(t *testing.T, dir string) (paths []string) {
	err := fs.WalkDir(os.DirFS(dir), ".", func(path string, _ fs.DirEntry, err error) error {
		paths = append(paths, path)
		return err
	})
	require.NoError(t, err)
	return paths[1:]
}

// What is there before a request is what a kill would leave.
func TestFailedBackupLeavesNothing(t *testing.T) { // MSG-13
	r := newRig(t, "jobs: {}")
	r.produce("jobs", "job")
	for _, below := range []string{"", "backups/today"} {
		for at := 0; ; at++ {
			volume, next := t.TempDir(), 0
			r.setIntercept(func(w http.ResponseWriter, _ *http.Request) bool {
				for _, path := range entriesIn(t, volume) {
					require.Regexp(t, `^\.narad-unfinished-\d+(/(\d+|lock|locked))?$`, path)
				}
				if next++; next > at {
					http.Error(w, "gone", http.StatusBadGateway)
				}
				return next > at
			})
			if _, err := r.cluster().Backup(t.Context(), filepath.Join(volume, below)); err == nil {
				require.Greater(t, at, 10)
				break
			}
			require.Empty(t, entriesIn(t, volume))
		}
	}
}

func TestBackupInTheTopOfAVolume(t *testing.T) { // MSG-13
	r, volume := newRig(t, "jobs: {}"), t.TempDir()
	require.NoError(t, os.Chmod(volume, 0o777))
	require.NoError(t, os.Mkdir(filepath.Join(volume, "lost+found"), 0o700))
	killed, err := newStage(volume)
	require.NoError(t, err)
	require.NoError(t, killed.lock.Close())
	running, err := newStage(volume)
	require.NoError(t, err)

	_, err = r.cluster().Backup(t.Context(), volume)
	require.NoError(t, err)
	require.DirExists(t, running.dir)
	running.remove()
	require.Equal(t, []string{"backup.json", "jobs.jsonl", "lost+found"}, entriesIn(t, volume))
	for name, mode := range map[string]os.FileMode{"": 0o777, manifestName: 0o600, "jobs.jsonl": 0o600} {
		info, err := os.Stat(filepath.Join(volume, name))
		require.NoError(t, err)
		require.Equal(t, mode, info.Mode().Perm(), name)
	}
	_, err = r.cluster().Backup(t.Context(), volume)
	require.ErrorContains(t, err, "is not empty")
}

func TestBackupReplacesNoneThatFinishedMeanwhile(t *testing.T) { // MSG-13
	r, dir := newRig(t, "jobs: {}"), filepath.Join(t.TempDir(), "today")
	r.produce("jobs", "job")
	r.beforeRequests(map[int]func(){5: func() {
		_, err := (&Cluster{Client: r.api}).Backup(t.Context(), dir)
		require.NoError(t, err)
		r.finish("jobs")
	}})
	_, err := r.cluster().Backup(t.Context(), dir)
	require.ErrorContains(t, err, "is not empty")
	require.Equal(t, []string{"job"}, payloadsIn(t, dir)["jobs"])
}

func TestExportReplacesNoOnlyCopy(t *testing.T) { // MSG-13
	r, dir := newRig(t, "a: {}, b: {}"), t.TempDir()
	export := func(x Export) error { return errorOf(r.cluster().Export(t.Context(), x)) }
	both := Export{Topics: []string{"a", "b"}, Path: dir}
	r.produce("b", "same", "same")
	require.NoError(t, export(both))
	r.produce("b", "more")
	require.NoError(t, export(both))

	r.produce("a", "new")
	r.finish("b")
	require.ErrorContains(t, export(both), "b.jsonl has 1 messages that the new export lacks")
	require.Equal(t, map[string][]string{"b": {"same", "same", "more"}}, payloadsIn(t, dir))
	link := filepath.Join(t.TempDir(), "link")
	require.NoError(t, os.Symlink(exportPath(dir, "b"), link))
	require.ErrorIs(t, export(Export{Topics: []string{"a"}, Path: link}), errOnlyCopy)
	require.Len(t, entriesIn(t, dir), 2)

	both.Overwrite = true
	require.NoError(t, export(both))
	require.Equal(t, map[string][]string{"a": {"new"}, "b": {"same", "more"}}, payloadsIn(t, dir))

	for text, want := range map[string]error{"": nil, `{"payload":"edited",}`: errOnlyCopy} {
		require.NoError(t, os.WriteFile(link, []byte(text), 0o600))
		require.ErrorIs(t, export(Export{Topics: []string{"a"}, Path: link}), want)
	}
	require.ErrorContains(t, export(Export{Topics: []string{"a", "b"}, Path: r.backup()}), "is in a backup")
}

func TestIncompleteExportReplacesNoOnlyCopy(t *testing.T) { // MSG-13
	r, dir := newRig(t, "jobs: {}"), t.TempDir()
	r.editResponses("/v1/topics/jobs/messages", func(page map[string]any) {
		page["omissions"] = []string{"a node is down"}
	})
	export := func() string {
		result, err := r.cluster().Export(t.Context(), Export{Topics: []string{"jobs"}, Path: dir + "/out"})
		require.NoError(t, err)
		require.Equal(t, []string{"a node is down"}, result.Omissions)
		return filepath.Base(result.Files[0].Path)
	}
	r.produce("jobs", "first", "second")
	require.Equal(t, "out.incomplete", export())
	require.Equal(t, "out.incomplete", export())
	r.finish("jobs")
	require.Equal(t, "out.incomplete-2", export())
	require.Len(t, entriesIn(t, dir), 2)
}

func TestRejectedLinesKeepAnUnendedLine(t *testing.T) { // MSG-13
	r, rejected := newRig(t, "jobs: {ordered: true}"), filepath.Join(t.TempDir(), "rejected")
	require.NoError(t, os.WriteFile(rejected, []byte(`{"payload":"earlier"}`), 0o600))
	m, err := r.cluster().CheckImport(t.Context(), Import{
		Topic: "jobs", Stream: strings.NewReader(`{"payload":"no key"}`), Rejected: rejected,
		OpenPosition: func(string) (*os.File, error) { return nil, fs.ErrPermission },
	})
	require.NoError(t, err)
	defer m.Close()
	require.NoError(t, errorOf(m.Run(t.Context())))
	require.Len(t, linesIn(t, rejected), 2)
}

func TestSeriesKeepsItsNewestBackups(t *testing.T) { // MSG-13
	r, dir := newRig(t, "jobs: {}"), t.TempDir()
	const fromTheFuture, noBackup = "29990101-000000.000", "20000101-000000.000"
	for _, name := range []string{"by-hand", fromTheFuture} {
		require.NoError(t, os.Rename(r.backup(), filepath.Join(dir, name)))
	}
	require.NoError(t, os.Mkdir(filepath.Join(dir, noBackup), 0o700))
	var taken []string
	for range 3 {
		path, _, err := r.cluster().BackupToSeries(t.Context(), dir, 3)
		require.NoError(t, err)
		taken = append(taken, filepath.Base(path))
	}
	r.dieAt(5, false)
	_, _, err := r.cluster().BackupToSeries(t.Context(), dir, 1)
	require.Error(t, err)
	require.Equal(t, []string{taken[1], taken[2], fromTheFuture}, seriesIn(dir))
	require.ErrorContains(t, errorOf(r.cluster().Restore(t.Context(), dir)), "it has the backups "+taken[1])

	r.setIntercept(nil)
	path, _, err := r.cluster().BackupToSeries(t.Context(), dir, 1)
	require.NoError(t, err)
	left := slices.DeleteFunc(entriesIn(t, dir), func(path string) bool { return strings.Contains(path, "/") })
	require.Equal(t, []string{noBackup, filepath.Base(path), "by-hand"}, left)
}

func TestSeriesSparesWhatMayBeTheOnlyCopy(t *testing.T) { // MSG-13
	r, dir := newRig(t, "jobs: {}"), t.TempDir()
	next := func(r *rig) (name string, spared []string) {
		c := r.cluster()
		c.Wait = DefaultWait
		path, saved, err := c.BackupToSeries(t.Context(), dir, 1)
		require.NoError(t, err)
		return filepath.Base(path), saved.Spared
	}
	r.produce("jobs", "a")
	gained, _ := next(r)
	require.NoError(t, os.WriteFile(filepath.Join(dir, gained, "extra.jsonl"), nil, 0o600))
	good, spared := next(r)
	require.Equal(t, []string{gained + ", which has gained the file extra.jsonl"}, spared)

	emptied := newRig(t, "")
	next(emptied)
	empty, spared := next(emptied)
	require.Contains(t, spared, good+", which has only topics that this cluster lacks")
	require.Equal(t, []string{gained, good, empty}, seriesIn(dir))

	restored, _ := next(emptied.restore(filepath.Join(dir, good)))
	require.Equal(t, []string{gained, restored}, seriesIn(dir))
}
