package metrics

import (
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"narad/cluster/remote"
)

func TestSeriesEndWithTheirRemote(t *testing.T) {
	o := &Metrics{remotes: newRemoteCollector()}
	link := remote.LinkName{Parent: "p", Child: "c"}
	after := func(v remote.Event) int {
		o.ListenRemotes(v)
		series := make(chan prometheus.Metric, 100)
		for _, v := range o.remotes.vectors {
			v.Collect(series)
		}
		return len(series)
	}
	require.Equal(t, 6, after(remote.Requested{Remote: "far"}))
	require.Equal(t, 9, after(remote.Failed{LinkName: link, Remote: "far", Class: remote.DestinationRefused, Check: true}))
	require.Equal(t, 8, after(remote.LinkLeft{LinkName: link}))
	require.Zero(t, after(remote.Removed{Remote: "far"}))
}
