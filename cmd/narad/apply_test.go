package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"
)

func writeDeclared(t *testing.T, text string) string {
	path := filepath.Join(t.TempDir(), "topics.yaml")
	require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
	return path
}

func TestApplyCommand(t *testing.T) {
	s := served(t)
	path := writeDeclared(t, "queues:\n  mail: {delay: 5s}\n")
	plan := "+ queue mail\n    delay: 5s\n"
	require.Equal(t, result{0, plan + "1 to create, 0 to change, 0 unchanged (dry run)\n", ""},
		narad("", s, "apply", "-f", path, "--dry-run"))
	require.Equal(t, result{0, plan + "1 created, 0 changed, 0 unchanged\n", ""}, narad("", s, "apply", "-f", path))
	require.Equal(t, result{0, "~ queue mail\n    delay: 5s -> 1m\n0 created, 1 changed, 0 unchanged\n", ""},
		narad("queues: {mail: {delay: 1m}}", s, "apply", "-f", "-"))

	path = writeDeclared(t, "queues:\n  mail: {delay: 1h}\n")
	want := "narad: " + path + ", line 2: queue mail: delay must be 0s to 15m; nothing was changed\n"
	require.Equal(t, result{exitFailed, "", want}, narad("", s, "apply", "-f", path))
	require.Equal(t, exitUsage, narad("", s, "apply").status)
}

// A node does not start without its declared topics, but does if one has outgrown the file.
func TestTopicFile(t *testing.T) {
	dir := t.TempDir()
	secured := []string{"NARAD_ADMIN_PASSWORD=a long password"}
	startFrom := func(text string) *process {
		return startWith(t, dir, secured, "--topic-file", writeDeclared(t, text))
	}
	for text, want := range map[string]string{
		"topics:\n  a: {retention: 1}":                               "topics.yaml, line 2: topic a: retention must be",
		"topics:\n  a:\n  b: {max-deliveries: 1, dead-letter: typo}": "topics.yaml, line 3: topic b: dead-letter typo does not",
	} {
		p := startFrom(text)
		require.Equal(t, exitFailed, p.exit())
		require.Contains(t, p.log(), want)
	}

	for _, partitions := range []int{6, 4} {
		p := startFrom(fmt.Sprintf("topics: {a: {partitions: %d}, b%[1]d: }", partitions)).serving()
		r := narad("a long password\n", "--server=http://"+p.addr, "--user=admin", "--password-stdin", "topic", "ls")
		require.Regexp(t, fmt.Sprintf(`(?s)\na +6 .*\nb%d `, partitions), r.stdout, r.stderr)
		require.Equal(t, partitions == 4, strings.Contains(p.log(), "conflicts with the existing one"))
		p.kill()
	}
}

// The nodes of a new cluster apply one file as they start, and then users apply another at each.
func TestNodesApplyAtOnce(t *testing.T) {
	const count = 10
	file := func(visibility string) string {
		text := "queues:\n"
		for i := range count {
			text += fmt.Sprintf("  q%d: {visibility: %s, max-deliveries: 3, dead-letter: dead-%[2]s}\n", i, visibility)
		}
		return text + "  dead-" + visibility + ":\ntopics:\n  copy: {parent: events}\n  events: {schema: {type: object}}\n"
	}
	path := writeDeclared(t, file("1m"))
	c := newProcesses(t, 3, "NARAD_TOPIC_FILE="+path, "NARAD_SQS_REPLICAS=3")
	c.start(c.Nodes...)
	for _, n := range c.Nodes {
		require.NoError(t, n.AwaitReady())
		c.until(func() error {
			topics, err := c.at(n).Topics(t.Context())
			if err == nil {
				require.Len(t, topics, count+3, "%s was ready without its topics", n.ID)
				require.Equal(t, 3, topics[len(topics)-1].Replicas)
			}
			return err
		})
	}
	for _, n := range c.Nodes {
		c.until(func() error { return unless(strings.Contains(n.Process().Log(), "are in place"), n.ID) })
	}

	path = writeDeclared(t, file("2m"))
	results := make([]result, len(c.Nodes))
	var users sync.WaitGroup
	for i, n := range c.Nodes {
		users.Go(func() { results[i] = narad("", "apply", "-f", path, "--server", n.URL()) })
	}
	users.Wait()
	for i, n := range c.Nodes {
		require.NotContains(t, results[i].stderr, "line ", "only an election may make it fail")
		c.command(n, "apply -f "+path, exitOK, fmt.Sprintf("0 created, 0 changed, %d unchanged", count+3))
	}
	c.healthy(c.Nodes[0])
}
