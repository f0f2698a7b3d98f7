package width

import (
	"regexp"
	"runtime"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/internal/testutil/testcluster"
	"narad/internal/testutil/testsize"
)

func TestMain(m *testing.M) { testcluster.Main(m) }

func quickOptions(t *testing.T) Options {
	testsize.Require(t, testsize.Medium) // builds the binary
	if runtime.GOOS != "linux" {
		t.Skip("measuring a process needs Linux")
	}
	binary, err := testcluster.Binary()
	require.NoError(t, err)
	return Options{Narad: []string{binary}, Dir: t.TempDir(), Rounds: 1, Quick: true, Progress: t.Logf}
}

// Rows do their work at a tiny size: at least one for each interface, and all in a long test.
func TestRowsDoTheirWork(t *testing.T) {
	o := quickOptions(t)
	o.Only = regexp.MustCompile(`^messages: flow \(|^topics: (list|scrape|restart \()`)
	if testsize.AtLeast(testsize.Long) {
		o.Only = regexp.MustCompile("")
	}
	sections, err := Run(t.Context(), o)
	require.NoError(t, err)
	rows := 0
	for _, group := range selectRows(o.Only) {
		rows += len(group)
	}
	require.Len(t, sections[0].Table.Rows, rows)
}

func TestWorkThatIsNotDoneFails(t *testing.T) {
	o := quickOptions(t)
	st, err := newStage(o, &scene{}, o.Narad[0], 2)
	require.NoError(t, err)
	defer st.close()
	_, err = st.play(t.Context(), "other payloads", viaHTTP, func(r *run) {
		r.drain(r.messages(2), r.stored(tracked, r.messages(2)))
	})
	require.ErrorContains(t, err, "nobody produced")
}

func TestTableIsSortedByGrowth(t *testing.T) {
	measured := func(name string, usual, large Cost) *row {
		samples := map[sampleKey][]Cost{{large: false}: {usual}, {large: true}: {large}}
		return &row{name: name, scene: &scene{usual: 10}, samples: samples}
	}
	section := Options{Narad: []string{"narad"}}.section([]*row{
		measured("linear", Cost{Units: 1, ServerCPU: 1e9}, Cost{Units: 10, ServerCPU: 12e9}),
		measured("noise", Cost{Units: 1, Memory: 1 << 10}, Cost{Units: 1, Memory: 1 << 20}),
		measured("quadratic", Cost{Units: 1, IO: 1e9}, Cost{Units: 10, IO: 100e9}),
		{name: "failed", scene: &scene{}},
	})
	var got []string
	for _, cells := range section.Table.Rows {
		got = append(got, cells[0]+" "+cells[len(cells)-1])
	}
	require.Equal(t, []string{"quadratic ! 10.00", "linear 1.20", "noise 1.00"}, got)
}
