package report

import (
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/sim/cost"
)

func TestCostsDefineTheirPlotsAndBeginWithDifferences(t *testing.T) {
	around := func(mean, by float64) cost.Spread {
		return cost.Spread{Mean: mean, Min: mean - by, Max: mean + by}
	}
	c := &cost.Comparison{Columns: []cost.Column{
		{Figures: map[cost.Figure]cost.Spread{
			cost.Jobs: around(100, 0), cost.Syncs: around(2, 0), cost.Duplicates: around(10, 9),
			cost.ProduceP50: around(3, 0.1), cost.AckP50: around(1, 0),
		}},
		{Figures: map[cost.Figure]cost.Spread{
			cost.Jobs: around(101, 0), cost.Syncs: around(3, 0), cost.Duplicates: around(20, 9),
			cost.ProduceP50: around(1, 0.1),
		}},
	}}
	var page strings.Builder
	require.NoError(t, CostsHTML(&page, c))

	var titles []string
	for _, m := range regexp.MustCompile(`<(?:h2|figcaption)>([^<]+)`).FindAllStringSubmatch(page.String(), -1) {
		titles = append(titles, strings.TrimSpace(m[1]))
	}
	require.Equal(t, []string{
		"What differs", "produce p50, ms", "syncs per job",
		"No clear difference", "jobs", "duplicates", "ack p50, ms",
		"By kind of file",
	}, titles)
	require.Regexp(t, `syncs per job</figcaption>\s*<p[^>]*>Syncs of files and directories`, page.String())
}
