package scenario

import (
	"regexp"
	"strings"
	"testing"

	"github.com/spf13/pflag"
	"github.com/stretchr/testify/require"

	"narad/internal/testutil/testsize"
)

func TestGeneratedScenariosAreValidAndRepeat(t *testing.T) {
	for seed := range testsize.Pick[uint64](100, 500, 2000) {
		text := Generate(seed)
		require.Equal(t, text, Generate(seed))
		_, err := Parse("generated", text)
		require.NoError(t, err, text)
	}
}

// A new word or flag fails this test until the generator draws it.
func TestGenerateDrawsTheWholeVocabulary(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	drawn := map[string]bool{"seeds": true} // it does not affect a run
	flag := regexp.MustCompile(`--[a-z-]+`)
	for seed := range uint64(2000) {
		text := Generate(seed)
		for line := range strings.Lines(text) {
			for _, name := range append(flag.FindAllString(line, -1), strings.Fields(line)[0]) {
				drawn[name] = true
			}
		}
	}
	for _, w := range words {
		if w.name == "load" || w.name == "disk" { // random profiles have loads and slow disks
			continue
		}
		require.True(t, drawn[w.name], w.name)
		w.flagSet(newParser(""), &Step{}).VisitAll(func(f *pflag.Flag) {
			require.True(t, drawn["--"+f.Name], "%s --%s", w.name, f.Name)
		})
	}
}

func TestShrinkKeepsOnlyWhatFails(t *testing.T) {
	const text = `nodes 4
storage --zstd
topic dead
topic jobs --tracked --visibility 5s --dead-letter dead --max-deliveries 2
produce jobs m1..m5 --key k --via n2 &
consume jobs 5
power-loss n1 leader --within 5s at 2nd sync of *.log
sleep 3s
ack m1 m2
restart
`
	fails := func(s *Scenario) bool {
		return s.Has("ack") && s.Has("power-loss") && s.Topic("jobs").Spec.Tracked
	}
	require.Equal(t, "topic jobs --tracked\nproduce jobs m1..m5\npower-loss\nack m2\n", Shrink(text, fails))
}
