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
		Use: "status", Short: "Check the health of every node", Args: noArgs,
		Long: `Check the health of every node. The cluster is healthy if it has a leader, no move is stuck, and
every member is a ready voter that has disk space, can store messages and acks, serves all its
partitions and can reach every other member. Otherwise the exit status is 1.`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			var list memberList
			if _, err := a.getCluster(cmd.Context(), membersPath, true, &list); err != nil {
				return err
			}
			if err := a.printMembers(list); err != nil {
				return err
			}
			problems := list.problems()
			lines := append(list.work(), problems...)
			if len(problems) == 0 {
				lines = append(lines, "The cluster is healthy.")
			}
			err := a.print("\n%s\n", strings.Join(lines, "\n"))
			if err == nil && len(problems) > 0 {
				return errors.New("the cluster is not healthy")
			}
			return err
		},
	}
}

// degradedWords turns a code from /readyz into words. Only the wire format says "parked".
var degradedWords = strings.NewReplacer("_", " ", "parked", "spilled")

// problems returns one sentence per problem.
func (l memberList) problems() (lines []string) {
	if !slices.ContainsFunc(l.Members, func(m listedMember) bool { return m.Leader }) {
		lines = append(lines, "There is no leader, so topics and users cannot be changed.")
	}
	if len(l.Members) == 0 {
		lines = append(lines, "This node has not joined a cluster yet; its /readyz gives the reason.")
	}
	for _, m := range l.Members {
		switch {
		case m.StatusError != "":
			lines = append(lines, fmt.Sprintf(
				"%s is not responding; its messages are unavailable until it returns (%s).", m.ID, m.StatusError))
		case m.Status != "alive":
			lines = append(lines, m.ID+" is responding, but its heartbeats are not reaching the leader.")
		case m.Draining && !m.Report.Faulty: // expected to be unready and lose its vote
		case m.Report.NotReady != "":
			lines = append(lines, fmt.Sprintf("%s is not ready: %s.", m.ID, m.Report.NotReady))
		case !m.Voter:
			lines = append(lines, m.ID+" is not a voter yet.")
		}
		for _, code := range m.Report.Degraded {
			lines = append(lines, fmt.Sprintf("%s is degraded: %s.", m.ID, degradedWords.Replace(code)))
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
		lines = append(lines, "A two-member cluster loses quorum if either fails: add a node.")
	}
	for _, m := range l.Joining {
		lines = append(lines, m.ID+" is still joining.")
	}
	return lines
}

// work returns one sentence per change in progress.
func (l memberList) work() (lines []string) {
	for _, m := range l.Members {
		if m.Outbound > 0 {
			lines = append(lines, fmt.Sprintf("%s is handing off %d of its %d partitions.",
				m.ID, m.Outbound, m.Partitions))
		}
		for _, r := range m.Blocked {
			lines = append(lines, fmt.Sprintf("Decommissioning %s is blocked: %s.", m.ID, r.Message))
		}
	}
	return lines
}
