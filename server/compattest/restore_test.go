package compattest

import (
	"maps"
	"os"
	"slices"
	"strings"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"narad/client"
	"narad/server/backup"
)

func isDir(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.IsDir()
}

// checkRestore restores a backup onto empty nodes, which must then have the recorded jobs, the
// users, and the settings of the topics.
func checkRestore(a *api, rec *record, dir string) {
	name, password, _ := strings.Cut(admin, ":")
	o := client.Options{Username: name, Password: password, HTTP: a.http, Attempts: 1}
	c := must(client.New("http://"+a.native, o))
	defer c.Close()
	await(a.t, patience, func() error { // until the nodes have joined, and have their admin
		_, err := (&backup.Cluster{Client: c, Wait: backup.DefaultWait}).Restore(a.t.Context(), dir)
		return err
	})

	for _, topic := range slices.Sorted(maps.Keys(rec.Open)) {
		var got, want []string
		if !strings.HasPrefix(topic, "undispatched-") {
			want = slices.AppendSeq(slices.Clone(rec.Owed[topic]), maps.Keys(rec.Open[topic]))
		}
		page := a.do("GET /v1/topics/"+topic+"/messages?payload=whole&limit=100", nil)
		for _, m := range page["messages"].([]any) {
			got = append(got, m.(object)["payload_text"].(string))
		}
		assert.ElementsMatch(a.t, want, got, topic)
	}

	for _, e := range rec.Restorable {
		assert.NoError(a.t, a.repeat(e), "after the restore")
	}
	_, err := a.send(exchange{User: "ann:her second password", Request: "GET /v1/topics/ann-owns"})
	assert.NoError(a.t, err)
	listed := slices.IndexFunc(rec.Exchanges, func(e exchange) bool { return strings.HasPrefix(e.Request, "GET /v1/topics?") })
	require.GreaterOrEqual(a.t, listed, 0)
	for _, item := range rec.Exchanges[listed].Response.(object)["topics"].([]any) {
		if was := item.(object); was["remote"] == nil {
			// A restored topic is a new one, with new links.
			settings := maps.Clone(was)
			without(settings, []string{"id", "created_at", "modified_at", "children", "attach_epoch", "attach_offsets"})
			assert.NoError(a.t, contains(a.do("GET /v1/topics/"+was["name"].(string), nil), settings, was["name"].(string)))
		}
	}
}
