package main

import (
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"narad/cluster/health"
)

func (a *app) clusterStatusCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "status",
		Short: "Check the health of every node",
		Args:  noArgs,
		Long: `Check the health of every node. The cluster is healthy if it has a leader, no move or remote
child is stuck, and every member is a ready voter that has disk space, can store messages and acks,
serves all its partitions and can reach every other member. Every replicated partition must have a
leader and three current copies, and no damage that a scrub has found may remain among unsettled
messages or in a replica. No plain partition may have been stalled by its acked-ahead limit for
longer than a lease. Otherwise the exit status is 1.`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			var list health.Cluster
			if _, err := a.getCluster(cmd.Context(), membersPath, true, &list); err != nil {
				return err
			}
			if err := a.printMembers(list); err != nil {
				return err
			}
			return a.printHealth(list)
		},
	}
}

// printHealth prints what is going on in the cluster, and returns an error if it is not healthy.
func (a *app) printHealth(list health.Cluster) error {
	var lines []string
	for _, m := range list.Members {
		if m.Outbound > 0 {
			lines = append(lines, fmt.Sprintf("%s is handing off %d of its %d partitions.",
				m.ID, m.Outbound, m.Partitions))
		}
	}
	if leaders := list.GroupLeaders(); leaders != "" {
		lines = append(lines, leaders)
	}
	if scrub := list.LastScrub(); scrub != "" {
		lines = append(lines, scrub)
	}
	problems := list.Problems()
	for _, p := range append(list.Notices(), problems...) {
		lines = append(lines, p.Text)
	}
	if len(problems) == 0 {
		lines = append(lines, "The cluster is healthy.")
	}

	if err := a.print("\n%s\n", strings.Join(lines, "\n")); err != nil {
		return err
	}
	if len(problems) > 0 {
		return errors.New("the cluster is not healthy")
	}
	return nil
}
