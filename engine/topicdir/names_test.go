package topicdir

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestParseDir(t *testing.T) {
	const a, b = "0123456789abcdef", "fedcba9876543210"
	for name, want := range map[string]Dir{
		"jobs":                        {Topic: "jobs"},
		"jobs.stale-mail":             {Topic: "jobs.stale-mail"},
		"jobs.kept-" + a + ".x":       {Topic: "jobs.kept-" + a + ".x"},
		".kept-" + a:                  {Topic: ".kept-" + a},
		"jobs.next-" + a:              {"jobs", NextMark, a},
		"jobs.stale-mail.stale-" + a:  {"jobs.stale-mail", StaleMark, a},
		"j.next-" + a + ".kept-" + a:  {"j", QuarantineMark, a},
		"j.next-" + a + ".kept-" + b:  {"j.next-" + a, QuarantineMark, b},
		"j.stale-" + a + ".kept-" + b: {"j.stale-" + a, QuarantineMark, b},
		"j.kept-" + a + ".stale-" + b: {"j.kept-" + a, StaleMark, b},
	} {
		require.Equal(t, want, ParseDir(name, false), name)
		require.Equal(t, Dir{Topic: name}, ParseDir(name, true))
	}
}
