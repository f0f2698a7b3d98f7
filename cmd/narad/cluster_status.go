package main

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
)

func (a *app) clusterStatusCommand() *cobra.Command {
	return &cobra.Command{
		Use: "status", Short: "Ask each node, and say whether the cluster is healthy", Args: noArgs,
		Long: `Ask each node, and say whether the cluster is healthy: it has a leader, and each member
is ready, has a vote, has disk space, can store its messages and acks, serves all its partitions
and reaches every other member. Otherwise, or if a move is stuck, the exit status is 1.`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			var list memberList
			if _, err := a.askCluster(cmd.Context(), membersPath, true, &list); err != nil {
				return err
			}
			if err := a.printMembers(list); err != nil {
				return err
			}
			troubles := list.troubles()
			lines := append(list.work(), troubles...)
			if len(troubles) == 0 {
				lines = append(lines, "The cluster is healthy.")
			}
			err := a.print("\n%s\n", strings.Join(lines, "\n"))
			if err == nil && len(troubles) > 0 {
				return errors.New("the cluster is not healthy")
			}
			return err
		},
	}
}

// troubles returns a sentence for each fault.
func (l memberList) troubles() (lines []string) {
	if !slices.ContainsFunc(l.Members, func(m listedMember) bool { return m.Leader }) {
		lines = append(lines, "No node leads, so topics and users cannot be changed.")
	}
	if len(l.Members) == 0 {
		lines = append(lines, "This node is not in a cluster yet. Its /readyz names the obstacle.")
	}
	for _, m := range l.Members {
		switch {
		case m.StatusError != "":
			lines = append(lines, fmt.Sprintf(
				"%s does not answer. Its messages wait for its return (%s).", m.ID, m.StatusError))
		case m.Status != "alive":
			lines = append(lines, m.ID+" answers, but its heartbeats do not reach the leader.")
		case m.Draining && !m.Report.Faulty: // it gives up its readiness and its vote
		case m.Report.NotReady != "":
			lines = append(lines, fmt.Sprintf("%s is not ready: %s.", m.ID, m.Report.NotReady))
		case !m.Voter:
			lines = append(lines, m.ID+" has no vote yet.")
		}
		for _, code := range m.Report.Degraded {
			lines = append(lines, fmt.Sprintf("%s is degraded: %s.", m.ID, strings.ReplaceAll(code, "_", " ")))
		}
		if n := m.Report.Refused; n > 0 {
			lines = append(lines, fmt.Sprintf("%s cannot serve %d of its partitions; see its log.", m.ID, n))
		}
		for _, move := range m.Stuck {
			lines = append(lines, fmt.Sprintf("A move is stuck: %v.", move))
		}
		for _, link := range m.Report.BrokenLinks {
			lines = append(lines, fmt.Sprintf("%s cannot reach %s: %s.", m.ID, link.Peer, link.Error))
		}
	}
	if len(l.Members) == 2 {
		lines = append(lines, "Two members lose their majority if one fails: add a node.")
	}
	for _, m := range l.Joining {
		lines = append(lines, m.ID+" has begun to join and is not a member yet.")
	}
	return lines
}

// work returns a sentence for each change that is under way.
func (l memberList) work() (lines []string) {
	for _, m := range l.Members {
		if m.Outbound > 0 {
			lines = append(lines, fmt.Sprintf("%s is giving away %d of its %d partitions.",
				m.ID, m.Outbound, m.Partitions))
		}
		for _, r := range m.Blocked {
			lines = append(lines, fmt.Sprintf("The decommission of %s waits: %s.", m.ID, r.Message))
		}
	}
	return lines
}
