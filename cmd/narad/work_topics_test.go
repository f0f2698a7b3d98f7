package main

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/client"
)

func TestParseWorkTopics(t *testing.T) {
	topics, err := parseWorkTopics([]string{"mail", "reports=1,max=2,timeout=10m", "hooks,hold,timeout=0"})
	require.NoError(t, err)
	require.Equal(t, []client.WeightedTopic{
		{Name: "mail"},
		{Name: "reports", Weight: 1, Max: 2, Timeout: 10 * time.Minute},
		{Name: "hooks", Hold: true, Timeout: -1},
	}, topics)

	for arg, want := range map[string]string{
		",max=1":        "name is missing",
		"a=,max=1":      "the weight must be",
		"a,b":           "separate topics with spaces",
		"a,":            "is not max=N",
		"a,hold=false":  "is not max=N",
		"a,max":         "max must be",
		"a,max=0":       "max must be",
		"a,max=1,max=2": "max is given twice",
		"a,timeout":     "timeout must be",
		"a,timeout=10":  "timeout must be",
		"a,timeout=-1s": "timeout must be",
	} {
		_, err := parseWorkTopics([]string{arg})
		require.ErrorContains(t, err, want, arg)
	}
}
