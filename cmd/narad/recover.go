package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"narad/cluster"
	"narad/cluster/health"
	"narad/cluster/metaraft"
	"narad/server/broker"
)

func (a *app) recoverCommand() *cobra.Command {
	var dryRun, force bool
	cmd := onVolume(&cobra.Command{
		Use:   "recover",
		Short: "Continue from the surviving copies after disks are lost for good",
		Long: `Continue from the surviving copies after disks are lost for good. "narad cluster status" says when
this is needed, and in which form. See docs/operations/recovery.md.

If the cluster has a leader, start all nodes, the lost ones with empty data directories, and run the
command without --data-dir. Each replicated partition that cannot elect a leader continues from its
most recent intact copy. If none is intact, it continues from the best one, and the command reports
the records that it skips. The other copies are quarantined.

If the cluster has lost its majority, stop all nodes and compare them with --data-dir and --dry-run.
Recover the one with the highest term, breaking ties by the highest entry. It becomes the only
voter, and topic and user changes that it has not seen are lost.`,
	}, func(dir string) error { return a.recoverVolume(dir, dryRun, force) })

	offline := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if dryRun || cmd.Flags().Changed("data-dir") {
			return offline(cmd, args)
		}
		// A node's container has NARAD_DATA_DIR whether or not the node runs. Asking to stop a
		// running one would lead the operator to replace metadata that is intact.
		if os.Getenv("NARAD_DATA_DIR") != "" && !cmd.Flags().Changed("server") {
			err := offline(cmd, args)
			if _, running := errors.AsType[inUseError](err); !running {
				return err
			}
		}
		return a.recoverGroups(cmd.Context(), force)
	}
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "only describe the stopped node's metadata")
	cmd.Flags().BoolVarP(&force, "force", "f", false, "skip the confirmation prompt")
	return cmd
}

// recoverVolume makes the stopped node in dir the only voter.
func (a *app) recoverVolume(dir string, dryRun, force bool) error {
	s, err := metaraft.Describe(dir)
	if err != nil {
		return err
	}
	err = a.print("node %s: term %d, entry %d, %d topics, servers %s\n",
		s.Node, s.Term, s.Index, s.Topics, strings.Join(s.Servers, " "))
	if err == nil && s.Replicated() {
		err = a.print("Replicated topics resume once all nodes have started again, from their best copies.\n")
	}
	if err != nil || dryRun {
		return err
	}

	const question = "All other nodes must be stopped. Replace their metadata with this node's?"
	if err := a.confirmOr(force, question, "nothing was changed"); err != nil {
		return err
	}
	if _, err := metaraft.Recover(dir); err != nil {
		return err
	}
	return a.print("Start this node now. Start each other node with an empty data directory,\n" +
		"or after `narad cluster restored`.\n")
}

// recoverGroups has a running cluster recover the replication groups that are stuck.
func (a *app) recoverGroups(ctx context.Context, force bool) error {
	const question = "Give up the messages that were only on lost disks, or are corrupt?"
	c, err := a.client() // first, so that the question names the server
	if err != nil {
		return err
	}
	if err := a.confirmOr(force, question, "nothing was changed"); err != nil {
		return err
	}
	var result struct{ Groups, Waiting []int }
	err = c.Call(ctx, http.MethodPost, "/v1/cluster/recover", nil, nil, &result)
	if hasCode(err, broker.CodeNoLeader) {
		return fmt.Errorf("%w. %s", err, health.RegainLeader)
	}
	if err != nil {
		return err
	}

	if len(result.Groups)+len(result.Waiting) == 0 {
		return a.print("Nothing to recover: no replicated partition lacks a leader.\n")
	}
	var text string
	if len(result.Groups) > 0 {
		text += "Recovering group " + health.Numbers(result.Groups) + " from the best copies.\n"
	}
	if len(result.Waiting) > 0 {
		text += "Too early for group " + health.Numbers(result.Waiting) +
			", whose nodes are still working towards a leader.\n"
	}
	if err := a.print("%s", text); err != nil {
		return err
	}
	for _, p := range a.awaitSurvivors(ctx, result.Groups).Skipped() {
		if err := a.print("%s\n", p.Text); err != nil {
			return err
		}
	}
	return a.print("Run \"narad cluster status\" until it succeeds or names the next step.\n")
}

// survivorsTimeout bounds the wait for recovered groups. Large ones take longer to read their
// files, and the status then reports what they skip.
const survivorsTimeout = 30 * time.Second

// awaitSurvivors waits until some groups have leaders again, and returns the cluster as last seen.
func (a *app) awaitSurvivors(ctx context.Context, groups []int) (list health.Cluster) {
	waits := func(g cluster.GroupStatus) bool { return g.Leader == "" && slices.Contains(groups, g.Group) }
	for deadline := time.Now().Add(survivorsTimeout); len(groups) > 0; time.Sleep(250 * time.Millisecond) {
		list = health.Cluster{}
		_, err := a.getCluster(ctx, membersPath, true, &list) // the recovery goes on regardless
		if err != nil || !slices.ContainsFunc(list.Groups(), waits) || time.Now().After(deadline) {
			break
		}
	}
	return list
}
