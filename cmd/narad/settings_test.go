package main

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/client"
	"narad/internal/metastore"
)

// settingSample is a value of a topic's setting that differs from the default.
type settingSample struct {
	json  string // as HTTP has it
	flag  string // key=value, for both the CLI and a topic file
	yaml  string // the value in a topic file, if it differs
	with  string // the name of a setting that must be set along with it
	fixed bool   // it can only be set at creation
}

// settingSamples has a sample for each setting in [metastore.Topic], by its name in JSON.
var settingSamples = map[string]settingSample{
	"partitions":                    {json: "5", flag: "partitions=5"},
	"retention_ms":                  {json: "7200000", flag: "retention=2h"},
	"visibility_timeout_ms":         {json: "1500", flag: "visibility=1500ms", with: "tracked"},
	"max_in_flight_per_partition":   {json: "7", flag: "max-in-flight=7"},
	"max_acked_ahead_per_partition": {json: "8", flag: "max-acked-ahead=8"},
	"delete_acked":                  {json: "true", flag: "delete-acked=true"},
	"max_size_bytes":                {json: "21474836480", flag: "max-size=20GiB"},

	"concurrency":     {json: "6", flag: "concurrency=6"},
	"rate":            {json: `"60/m"`, flag: "rate=60/m"},
	"burst_ms":        {json: "2000", flag: "burst=2s"},
	"fair":            {json: "true", flag: "fair=true"},
	"key_concurrency": {json: "2", flag: "key-concurrency=2"},
	"key_rate":        {json: `"5/s"`, flag: "key-rate=5/s"},
	"weights":         {json: `{"critical":20}`, flag: "weights=critical=20", yaml: "{critical: 20}"},

	"tracked":           {json: "true", flag: "tracked=true"},
	"expire":            {json: "true", flag: "expire=true"},
	"backoff_ms":        {json: "[2000]", flag: "backoff=2s", yaml: "[2s]"},
	"max_deliveries":    {json: "4", flag: "max-deliveries=4", with: "dead_letter_topic"},
	"dead_letter_topic": {json: `"dead"`, flag: "dead-letter=dead", with: "max_deliveries"},
	"dedup_window_ms":   {json: "60000", flag: "dedup-window=1m"},
	"dedup_records":     {json: "9", flag: "dedup-records=9"},
	"durable_leases":    {json: "true", flag: "durable-leases=true"},
	"ordered":           {json: "true", flag: "ordered=true", fixed: true},
}

// unsampledFields says why the other fields of [metastore.Topic] have no sample.
var unsampledFields = map[string]string{
	"name":            "identifies the topic",
	"id":              "identifies the topic",
	"created_at":      "is set by the server",
	"modified_at":     "is set by the server",
	"owner":           "is set by the server",
	"unconsumed":      "is set by the server",
	"spare":           "is set by the server",
	"redrive_tasks":   "is set by the server",
	"delivery_paused": "has commands of its own",
	"properties":      "belongs to the SQS front",
	"tags":            "belongs to the SQS front",
	"replicas":        "needs a cluster, whose tests set it",
}

// settingWays are the ways in which users set settings. Each creates a topic with the named
// settings, or changes it if it exists.
var settingWays = map[string]func(t *testing.T, server, topic string, exists bool, names []string){
	"client": func(t *testing.T, server, topic string, exists bool, names []string) {
		fields := map[string]json.RawMessage{}
		for _, name := range names {
			fields[name] = json.RawMessage(settingSamples[name].json)
		}
		var err error
		if c := clientFor(t, server); exists {
			_, err = c.PatchTopic(t.Context(), topic, recode[client.TopicPatch](t, fields))
		} else {
			spec := recode[client.TopicSpec](t, fields)
			spec.Name = topic
			_, err = c.CreateTopic(t.Context(), spec)
		}
		require.NoError(t, err)
	},
	"cli": func(t *testing.T, server, topic string, exists bool, names []string) {
		args := []string{server, "topic", "add", topic}
		if exists {
			args[2] = "edit"
		}
		for _, name := range names {
			args = append(args, "--"+settingSamples[name].flag)
		}
		r := narad("", args...)
		require.Zero(t, r.status, r.stderr)
	},
	"file": func(t *testing.T, server, topic string, _ bool, names []string) {
		text := fmt.Sprintf("topics:\n  %s:\n", topic)
		for _, name := range names {
			key, value, _ := strings.Cut(settingSamples[name].flag, "=")
			text += fmt.Sprintf("    %s: %s\n", key, cmp.Or(settingSamples[name].yaml, value))
		}
		r := narad(text, server, "apply", "-f", "-")
		require.Zero(t, r.status, r.stderr)
	},
}

// Every layer copies a topic's settings by hand, so one that forgets a setting still compiles.
func TestSettingsRoundTrip(t *testing.T) {
	var fields []string
	for _, f := range reflect.VisibleFields(reflect.TypeFor[metastore.Topic]()) {
		if name, _, _ := strings.Cut(f.Tag.Get("json"), ","); !f.Anonymous {
			fields = append(fields, strings.Replace(name, "expiry", "expire", 1)) // as HTTP has it
		}
	}
	sampled := slices.Sorted(maps.Keys(settingSamples))
	require.ElementsMatch(t, fields, slices.AppendSeq(slices.Clone(sampled), maps.Keys(unsampledFields)),
		"each field of metastore.Topic (list A) needs a sample, or a reason to have none")

	server := served(t)
	require.Zero(t, narad("", server, "topic", "add", "dead").status)
	for way, set := range settingWays {
		for _, name := range sampled {
			sample := settingSamples[name]
			names := slices.DeleteFunc([]string{name, sample.with}, func(s string) bool { return s == "" })
			// An edit of any other setting copies the whole record.
			other := []string{"max_in_flight_per_partition"}
			if name == other[0] {
				other[0] = "delete_acked"
			}

			t.Run(way+"/create/"+name, func(t *testing.T) {
				topic := way + "-created-" + name
				set(t, server, topic, false, names)
				require.JSONEq(t, sample.json, settingOf(t, server, topic, name))
				set(t, server, topic, true, other)
				require.JSONEq(t, sample.json, settingOf(t, server, topic, name), "after an edit of %s", other)
			})
			if sample.fixed {
				continue
			}
			t.Run(way+"/edit/"+name, func(t *testing.T) {
				topic := way + "-edited-" + name
				settingWays["client"](t, server, topic, false, other) // makes a plain topic
				require.NotEqual(t, sample.json, settingOf(t, server, topic, name), "the sample is the default")
				set(t, server, topic, true, names)
				require.JSONEq(t, sample.json, settingOf(t, server, topic, name))
			})
		}
	}
}

// settingOf returns a setting as the client reads it, in JSON.
func settingOf(t *testing.T, server, topic, name string) string {
	described, err := clientFor(t, server).Topic(t.Context(), topic)
	require.NoError(t, err)
	value, err := json.Marshal(recode[map[string]json.RawMessage](t, described)[name])
	require.NoError(t, err)
	return string(value)
}

// clientFor returns a client of the server in a --server flag.
func clientFor(t *testing.T, server string) *client.Client {
	c, err := client.New(strings.TrimPrefix(server, "--server="), client.Options{})
	require.NoError(t, err)
	t.Cleanup(c.Close)
	return c
}

// recode converts a value through JSON.
func recode[T any](t *testing.T, from any) (to T) {
	text, err := json.Marshal(from)
	require.NoError(t, err)
	require.NoError(t, json.Unmarshal(text, &to))
	return to
}
