package main

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/client"
	"narad/internal/metastore"
	"narad/internal/testutil/testsize"
)

// settingSample is a value of a topic's setting that differs from the default.
type settingSample struct {
	json string // as HTTP has it
	text string // for both the CLI and a topic file
	yaml string // the value in a topic file, if it differs
}

// unitSamples has a sample for each unit.
var unitSamples = map[metastore.Unit]settingSample{
	metastore.UnitCount:   {json: "5", text: "5"},
	metastore.UnitMillis:  {json: "7200000", text: "2h"},
	metastore.UnitBytes:   {json: "21474836480", text: "20GiB"},
	metastore.UnitBool:    {json: "true", text: "true"},
	metastore.UnitTopic:   {json: `"dead"`, text: "dead"},
	metastore.UnitRate:    {json: `"60/m"`, text: "60/m"},
	metastore.UnitDelays:  {json: "[2000]", text: "2s", yaml: "[2s]"},
	metastore.UnitWeights: {json: `{"critical":20}`, text: "critical=20", yaml: "{critical: 20}"},
}

// textSamples has one for each setting that is a text.
var textSamples = map[string]string{
	"schedule": "30 2 1 1 *", "time_zone": "Europe/Berlin", "schedule_payload": "yearly report",
	"overlap": "skip",
}

func sampleOf(name string) settingSample {
	if text, found := textSamples[name]; found {
		return settingSample{json: `"` + text + `"`, text: text}
	}
	s := metastore.SettingNamed(name)
	if s.Unit == metastore.UnitMillis && s.Check(2*time.Hour) != nil {
		return settingSample{json: "2000", text: "2s"}
	}
	return unitSamples[s.Unit]
}

// companions names the setting that must be set along with another.
var companions = map[string]string{
	"visibility_timeout_ms": "tracked",
	"max_deliveries":        "dead_letter_topic",
	"dead_letter_topic":     "max_deliveries",
}

// otherFields says why the other fields of [metastore.Topic] are not in [metastore.Settings].
var otherFields = map[string]string{
	"name":            "identifies the topic",
	"id":              "identifies the topic",
	"created_at":      "is set by the server",
	"modified_at":     "is set by the server",
	"scheduled_at":    "is set by the server",
	"backup_ms":       "is set by a restore",
	"declared":        "is set by the server",
	"owner":           "is set by the server",
	"unconsumed":      "is set by the server",
	"records_endings": "is set by the server",
	"spare":           "is set by the server",
	"redrive_tasks":   "is set by the server",
	"delivery_paused": "has commands of its own",
	"properties":      "belongs to the SQS front",
	"tags":            "belongs to the SQS front",
	"replicas":        "decides the placement, as a parent does",
}

// settingWays are the ways in which users set settings. Each creates a topic with the named
// settings, or changes it if it exists.
var settingWays = map[string]func(t *testing.T, server, topic string, exists bool, names []string){
	"client": func(t *testing.T, server, topic string, exists bool, names []string) {
		fields := map[string]json.RawMessage{}
		for _, name := range names {
			fields[name] = json.RawMessage(sampleOf(name).json)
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
			args = append(args, "--"+metastore.SettingNamed(name).Flag+"="+sampleOf(name).text)
		}
		r := narad("", args...)
		require.Zero(t, r.status, r.stderr)
	},
	"file": func(t *testing.T, server, topic string, _ bool, names []string) {
		text := fmt.Sprintf("topics:\n  %s:\n", topic)
		for _, name := range names {
			key, sample := metastore.SettingNamed(name).Flag, sampleOf(name)
			text += fmt.Sprintf("    %s: %s\n", key, cmp.Or(sample.yaml, sample.text))
		}
		path := filepath.Join(t.TempDir(), names[0]) // a file undoes nothing that another has set
		require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
		r := narad("", server, "apply", "-f", path)
		require.Zero(t, r.status, r.stderr)
	},
}

// The stored record and the client have their own fields, so one that lacks a setting still
// compiles.
func TestSettingsRoundTrip(t *testing.T) {
	testsize.RequireUnlessRace(t, testsize.Medium)
	var fields, sampled []string
	for _, f := range reflect.VisibleFields(reflect.TypeFor[metastore.Topic]()) {
		if name, _, _ := strings.Cut(f.Tag.Get("json"), ","); !f.Anonymous {
			fields = append(fields, strings.Replace(name, "expiry", "expire", 1)) // as HTTP has it
		}
	}
	for _, s := range metastore.Settings {
		sampled = append(sampled, s.Name)
	}
	require.ElementsMatch(t, fields, slices.AppendSeq(slices.Clone(sampled), maps.Keys(otherFields)),
		"each field of metastore.Topic (list A) must be in metastore.Settings or in otherFields")

	server := served(t)
	require.Zero(t, narad("", server, "topic", "add", "dead").status)
	for way, set := range settingWays {
		for _, name := range sampled {
			sample := sampleOf(name)
			names := slices.DeleteFunc([]string{name, companions[name]}, func(s string) bool { return s == "" })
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
			if metastore.SettingNamed(name).Fixed {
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

// The help and the reference show the table's defaults, but the server takes its own from its
// configuration.
func TestSettingsHaveTheirDefaults(t *testing.T) {
	server := served(t)
	require.Zero(t, narad("", server, "topic", "add", "jobs").status)
	for _, s := range metastore.Settings {
		if value := settingOf(t, server, "jobs", s.Name); s.Default != 0 && value != "null" {
			require.Equal(t, fmt.Sprint(s.Default), value, s.Name)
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
