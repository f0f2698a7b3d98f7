package health

import (
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/cluster"
	"narad/engine/private"
	"narad/internal/metastore"
)

func TestFindingThatRemainsIsAProblem(t *testing.T) {
	for _, state := range []private.ScrubState{private.ScrubLost, private.ScrubWaiting} {
		found := &cluster.ScrubStatus{Findings: []cluster.ScrubFinding{{Topic: "t", State: state}}}
		c := Cluster{Members: []Member{
			MemberOf(cluster.MemberView{Member: metastore.Member{ID: "a"}, Status: &cluster.Status{Scrub: found}}),
			MemberOf(cluster.MemberView{Member: metastore.Member{ID: "b"}, StatusErr: errors.New("refused")}),
		}}
		problems, notices := c.ScrubFindings()
		require.Len(t, problems, 1, state)
		require.Empty(t, notices, state)
	}
}
