package engine

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine/event"
)

// Foreign files in a data directory are left untouched and break nothing, even on first startup. If
// a topic takes a foreign directory's name, the directory is quarantined intact.
func TestForeignNames(t *testing.T) {
	dir := t.TempDir()
	at := func(path string) string { return filepath.Join(dir, path) }
	places := []string{"", "topics", "ingress", "ingress/produce", "ingress/parked", "metastore", "topics/t", "topics/t/p00000"}
	scatter := func() {
		for _, place := range places {
			for _, name := range []string{"lost+found", "backup", "backup/old"} {
				require.NoError(t, os.MkdirAll(at(place+"/"+name), 0o700))
			}
			for _, name := range []string{"README", ".nfs0001", "backup/notes"} {
				require.NoError(t, os.WriteFile(at(place+"/"+name), []byte("mine"), 0o600))
			}
		}
	}
	places = places[:6]
	scatter()
	e := openReal(t, dir)
	_, err := e.CreateTopic(TopicSpec{Name: "t", Partitions: 1})
	require.NoError(t, err)
	require.NoError(t, e.Close())
	places = places[:8]
	scatter()
	e = openReal(t, dir)
	require.NoError(t, e.Produce(Message{Topic: "t", Partition: Pin(0), Payload: []byte("x")}))
	_, err = e.Consume(&ConsumeRequest{Topic: "t", Wait: 30 * time.Second})
	require.NoError(t, err)
	require.NoError(t, e.Close())
	e = openReal(t, dir)
	for _, place := range places {
		require.FileExists(t, at(place+"/README"))
		require.FileExists(t, at(place+"/backup/notes"))
		require.DirExists(t, at(place+"/lost+found"))
	}
	_, err = e.CreateTopic(TopicSpec{Name: "backup"})
	require.NoError(t, err)
	kept, err := filepath.Glob(at("topics/backup.kept-*/notes"))
	require.NoError(t, err)
	require.Len(t, kept, 1)
	require.NoError(t, e.Close())
}

// A first startup is reported as new rather than as following an unclean shutdown.
func TestNewDirectoryIsTold(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		require.Contains(t, l.events, Event(event.Opened{New: true}))
		l.m.CrashProcess()
		l.mustBoot()
		require.Contains(t, l.events, Event(event.Opened{}))
	})
}
