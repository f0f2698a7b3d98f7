package engine

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// A partition whose directory belongs to another partition, of any topic, is refused with an error
// that names it. All others are served.
func TestForeignPartitionIsRefused(t *testing.T) {
	dir := t.TempDir()
	e := openReal(t, dir)
	for _, name := range []string{"salaries", "menu"} {
		_, err := e.CreateTopic(TopicSpec{Name: name, Partitions: 2})
		require.NoError(t, err)
		for p := range int32(2) {
			require.NoError(t, e.Produce(Message{Topic: name, Partition: Pin(p), Payload: []byte(name)}))
			d, err := e.Consume(&ConsumeRequest{Topic: name, Partition: Pin(p), Wait: 30 * time.Second})
			require.NoError(t, err)
			require.NoError(t, e.Nack(name, d.Handle))
		}
	}
	require.NoError(t, e.Close())
	at := func(path string) string { return filepath.Join(dir, "topics", path) }
	copyDir(t, at("salaries/p00000"), at("menu/p00000"))
	copyDir(t, at("salaries/p00000"), at("salaries/p00001")) // of the same topic

	e = openReal(t, dir)
	for _, c := range []struct {
		topic     string
		partition int32
		owner     string
	}{{"menu", 0, "partition 0 of topic salaries"}, {"salaries", 1, "partition 0 of topic salaries"}, {"menu", 1, ""}, {"salaries", 0, ""}} {
		d, err := e.Consume(&ConsumeRequest{Topic: c.topic, Partition: Pin(c.partition), Wait: time.Second})
		if c.owner == "" {
			require.NoError(t, err)
			require.Equal(t, c.topic, string(d.Payload))
			continue
		}
		var corrupt *CorruptError
		require.ErrorAs(t, err, &corrupt)
		require.ErrorContains(t, err, c.owner)
		require.ErrorContains(t, err, "topics/"+c.topic+"/p0000")
	}
	require.NoError(t, e.Close())
	_, err := os.Stat(at("menu/p00000"))
	require.NoError(t, err)
}
