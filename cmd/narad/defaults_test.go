package main

import (
	"os"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"github.com/stretchr/testify/require"

	"narad/cmd/internal/login"
)

func TestTopicAddMakesAJobQueue(t *testing.T) {
	s := served(t)
	for i, c := range []struct {
		flags   string
		tracked bool
	}{
		{"", true},
		{"--tracked", true},
		{"--partitions=1", true},
		{"--max-acked-ahead=8 --backoff=1s", true},
		{"--max-acked-ahead=8 --rate=1/s", true},
		{"--plain", false},
		{"--plain --rate=none", false},
		{"--tracked=false", false},
		{"--max-acked-ahead=8", false},
	} {
		name := string(rune('a' + i))
		r := narad("", append([]string{s, "topic", "add", name}, strings.Fields(c.flags)...)...)
		require.Zero(t, r.status, r.stderr)
		made, err := clientFor(t, s).Topic(t.Context(), name)
		require.NoError(t, err)
		require.Equal(t, c.tracked, made.Tracked, c.flags)
	}
	for _, flag := range []string{"--tracked", "--backoff=1s", "--ordered", "--fair", "--concurrency=1"} {
		require.Equal(t, exitUsage, narad("", s, "topic", "add", "x", "--plain", flag).status, flag)
	}
	require.Contains(t, narad("", s, "topic", "add", "x", "--plain", "--parent=a").stderr, "cannot be plain")
}

func TestEmptyValuesAreUsageErrors(t *testing.T) {
	r := newRecorder(t, always(200, "{}"))
	require.Zero(t, narad("", "ctx", "add", "production", "-s", r.url, "-u", "admin", "-p", "pw").status)
	purge := []string{"topic", "purge", "orders", "--force"}
	for _, args := range [][]string{
		append(purge, "--server="), append(purge, "--ctx="), append(purge, "--user="),
		{"topic", "pause", "orders", ""},
		{"topic", "detach", "orders", ""},
		{"topic", "add", "audit", "--parent="},
		{"topic", "attach", "orders", "copy", "--remote="},
		{"message", "rm", "orders", "--state=", "--yes"},
		{"cluster", "moves", "abort", "orders", "1", "--target="},
		{"salvage", t.TempDir(), "--topic=", "--to=orders"},
		{"serve", "--check-config", "--data-dir="},
	} {
		got := narad("", args...)
		require.Equal(t, exitUsage, got.status, args)
		require.Contains(t, got.stderr, "empty", args)
	}
	for _, variable := range []string{login.EnvServer, login.EnvUser, login.EnvConfigDir} {
		t.Run(variable, func(t *testing.T) {
			t.Setenv(variable, "")
			require.Contains(t, narad("", purge...).stderr, variable+" is empty")
		})
	}
	require.Empty(t, r.asked)
}

// A subcommand's own hook would replace rejectEmpty.
func TestEveryCommandRejectsEmptyValues(t *testing.T) {
	var visit func(*cobra.Command)
	flags := map[string]bool{}
	visit = func(cmd *cobra.Command) {
		cmd.LocalFlags().VisitAll(func(f *pflag.Flag) { flags[f.Name] = true })
		for _, sub := range cmd.Commands() {
			require.True(t, sub.PersistentPreRun == nil && sub.PersistentPreRunE == nil, sub.CommandPath())
			visit(sub)
		}
	}
	visit((&app{stdout: os.Stdout}).root())
	for _, names := range mayBeEmpty {
		for _, name := range names {
			require.True(t, flags[name], name)
		}
	}
}

func TestQuestionsNameTheServer(t *testing.T) {
	s := served(t)
	require.Zero(t, narad("", s, "topic", "add", "t").status)
	require.Zero(t, narad("", s, "pub", "t", "m").status)
	require.Zero(t, narad("", s, "sub", "t", "--peek", "--count=1").status)
	for _, line := range []string{"topic rm t", "topic purge t", "message rm t --all", "user rm u", "user key rm u k"} {
		r := narad("n\n", append(strings.Fields(line), s)...)
		require.Contains(t, r.stderr, "On "+strings.TrimPrefix(s, "--server=")+": ", line)
	}
}

func TestContextAddReplacesNothingUnasked(t *testing.T) {
	t.Setenv(login.EnvConfigDir, t.TempDir())
	first := []string{"ctx", "add", "a", "-s", "https://first.example"}
	second := []string{"ctx", "add", "a", "-s", "https://second.example"}
	require.Zero(t, narad("", first...).status)
	require.Zero(t, narad("", first...).status)
	require.Equal(t, exitFailed, narad("", second...).status)
	require.Contains(t, narad("", "ctx", "ls").stdout, "first")
	require.Zero(t, narad("", append(second, "--replace")...).status)
	require.Contains(t, narad("", "ctx", "ls").stdout, "second")
}

func TestPasswordIsSentUnencryptedOnlyIfAsked(t *testing.T) {
	t.Setenv(login.EnvConfigDir, t.TempDir())
	save := func(server string) int {
		return narad("", "ctx", "add", "a", "--replace", "-s", server, "-u", "me", "-p", "pw").status
	}
	require.Equal(t, exitUsage, save("localhost:7942,narad.example:7942"))
	require.Zero(t, save("localhost:7942"))
	require.Zero(t, save("http://narad.example:7942"))
}

func TestUserGrantRevokesNothingUnasked(t *testing.T) {
	r := newRecorder(t, always(200, `{"username":"u","grants":[{"action":"consume","patterns":["a"]}]}`))
	grant := func(flags ...string) int {
		return narad("", append([]string{"-s", r.url, "user", "grant", "u"}, flags...)...).status
	}
	require.Equal(t, exitUsage, grant())
	require.Zero(t, grant("--grant=consume:b,a", "--grant=purge:b"))
	require.Contains(t, r.last(), "POST /v1/users/u/grants")
	require.Contains(t, r.last(), `[{"action":"consume","patterns":["b","a"]},{"action":"purge","patterns":["b"]}]`)
	require.Zero(t, grant("--replace"))
	require.Regexp(t, `^PUT .*{"grants":\[\]}`, r.last())
}
