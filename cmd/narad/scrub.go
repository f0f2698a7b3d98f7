package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"

	"narad/client"
	"narad/cluster"
	"narad/cluster/health"
)

const (
	scrubPoll = 250 * time.Millisecond
	// scrubReportEvery is how often the command prints the progress of the nodes.
	scrubReportEvery = 5 * time.Second
)

func (a *app) scrubCommand() *cobra.Command {
	var noWait bool
	cmd := &cobra.Command{
		Use:   "scrub",
		Short: "Read all stored messages now, to find damage",
		Args:  noArgs,
		Long: `Read all stored messages now, to find damage. Every node does this once a day by itself. The
command starts a pass on each node that is not in one, shows their progress, and prints what they
have found. The passes go on if it is interrupted. See docs/operations/scrub.md.

A damaged copy of a replicated partition is then repaired in the background. The exit status is 1 if
a pass has found damage, if damage that fails "narad cluster status" remains from an earlier one, or
if a node or a partition could not be read.`,
		RunE: a.withClient(func(cmd *cobra.Command, c *client.Client, _ []string) error {
			var started struct{ Nodes []cluster.ScrubStart }
			err := c.Call(cmd.Context(), http.MethodPost, "/v1/cluster/scrub", nil, nil, &started)
			if err != nil {
				return err
			}
			list, err := a.followScrub(cmd.Context(), started.Nodes, noWait)
			if err != nil {
				return err
			}
			return a.printScrub(list, started.Nodes, noWait)
		}),
	}
	cmd.Flags().BoolVar(&noWait, "no-wait", false, "show the progress once, and leave the passes running")
	return cmd
}

// passOf returns the pass that a node has started, or else why that is unknown.
func passOf(list health.Cluster, start cluster.ScrubStart) (_ *cluster.ScrubPass, why string) {
	if start.Error != "" {
		return nil, start.Error
	}
	i := slices.IndexFunc(list.Members, func(m health.Member) bool { return m.ID == start.Node })
	if i < 0 {
		return nil, "it has left the cluster"
	}
	switch s := list.Members[i].Report.Scrub; {
	case s == nil:
		return nil, "it is not responding"
	case s.Last != nil && s.Last.Number >= start.Pass:
		return s.Last, ""
	case s.Running != nil:
		return s.Running, ""
	}
	return nil, "it has restarted"
}

// followScrub prints the progress until no node that responds is in its pass, and returns their
// last reports.
func (a *app) followScrub(
	ctx context.Context, starts []cluster.ScrubStart, noWait bool,
) (health.Cluster, error) {
	reportAt := time.Now().Add(time.Second)
	for began := time.Now(); ; {
		var list health.Cluster
		if _, err := a.getCluster(ctx, membersPath, true, &list); err != nil {
			return list, err
		}
		var running []string
		for _, start := range starts {
			if p, _ := passOf(list, start); p != nil && p.EndedMs == 0 {
				running = append(running, fmt.Sprintf("%s has read %d of %d partitions (%s)",
					start.Node, p.Partitions, p.Total, humanize.IBytes(uint64(p.Bytes))))
			}
		}
		if len(running) == 0 || noWait {
			return list, nil
		}
		if time.Now().After(reportAt) {
			fmt.Fprintf(a.stderr, "%s\n", strings.Join(running, "; "))
			reportAt = time.Now().Add(scrubReportEvery)
		}
		select {
		case <-ctx.Done():
			return list, ctx.Err()
		case <-time.After(min(scrubPoll+time.Since(began)/10, scrubReportEvery)):
		}
	}
}

// printScrub prints each node's pass and findings, and returns an error unless all is well.
func (a *app) printScrub(list health.Cluster, starts []cluster.ScrubStart, noWait bool) error {
	damaged, incomplete := false, false
	t := a.table("NODE", "PARTITIONS", "READ", "RESULT")
	for _, start := range starts {
		p, why := passOf(list, start)
		if p == nil {
			incomplete = true
			t.row(start.Node, "-", "-", "not scrubbed: "+why)
			continue
		}
		result := health.ScrubResult(p)
		if p.EndedMs == 0 {
			result = "running, " + result + " so far"
		}
		t.row(start.Node, fmt.Sprintf("%d of %d", p.Partitions, p.Total), humanize.IBytes(uint64(p.Bytes)), result)
		damaged, incomplete = damaged || p.Damaged > 0, incomplete || p.Unread > 0
	}
	if err := t.flush(); err != nil {
		return err
	}
	problems, notices := list.ScrubFindings()
	for _, p := range append(notices, problems...) {
		if err := a.print("%s\n", p.Text); err != nil {
			return err
		}
	}
	switch {
	case damaged && !noWait:
		return errors.New("the scrub has found damage")
	case len(problems) > 0: // a pass leaves out the copies that are marked as damaged
		return errors.New("damage that a scrub has found remains")
	case incomplete:
		return errors.New("the scrub is incomplete")
	}
	return nil
}
