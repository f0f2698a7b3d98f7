package main

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"time"

	"github.com/dustin/go-humanize/english"
	"github.com/spf13/cobra"

	"narad/client"
	"narad/cluster"
	"narad/cluster/health"
)

// decommissionPoll is how often --wait asks for the progress.
const decommissionPoll = 500 * time.Millisecond

// decommission is one run of "cluster decommission".
type decommission struct {
	*app
	dryRun, cancel, forget, wait bool
}

func (a *app) decommissionCommand() *cobra.Command {
	d := decommission{app: a}
	cmd := &cobra.Command{
		Use:   "decommission NODE",
		Short: "Move all partitions off a node and remove it",
		Args:  args(1, 1, "the name of one node"),
		RunE:  func(cmd *cobra.Command, names []string) error { return d.run(cmd.Context(), names[0]) },
	}
	f := cmd.Flags()
	f.BoolVar(&d.dryRun, "dry-run", false, "change nothing, but fail if the decommission would")
	f.BoolVar(&d.cancel, "cancel", false, "cancel a decommission in progress")
	f.BoolVar(&d.wait, "wait", false, "show progress until the node has left")
	f.BoolVar(&d.forget, "forget", false, "immediately remove a dead node that owns no partitions")
	return cmd
}

func (d *decommission) run(ctx context.Context, node string) error {
	path := memberPath(node, "decommission")
	switch {
	case countSet(d.dryRun, d.cancel, d.forget, d.wait) > 1:
		return usagef("use only one of --dry-run, --cancel, --forget and --wait")
	case d.cancel:
		return d.send(ctx, http.MethodDelete, path, nil, nil)
	case d.forget:
		return d.send(ctx, http.MethodPost, memberPath(node, "forget"), nil, nil)
	}

	c, err := d.client()
	if err != nil {
		return err
	}
	if d.dryRun {
		return d.check(ctx, c, node, path)
	}
	if err := c.Call(ctx, http.MethodPost, path, nil, nil, nil); err != nil {
		return err
	}
	if d.wait {
		return d.follow(ctx, c, node)
	}
	d.note(`%s is draining; keep it running while "narad cluster status" lists it`, node)
	return nil
}

// countSet returns how many of the flags are set.
func countSet(flags ...bool) (n int) {
	for _, set := range flags {
		if set {
			n++
		}
	}
	return n
}

// check does a dry run. If the server would refuse the decommission, the error gives its reasons.
func (d *decommission) check(ctx context.Context, c *client.Client, node, path string) error {
	var verdict struct {
		Would      bool            `json:"would_decommission"`
		Reasons    cluster.Refusal `json:"reasons"`
		Partitions int             `json:"owned_partitions"`
	}
	query := url.Values{"dry_run": {"true"}}
	if err := c.Call(ctx, http.MethodPost, path, query, nil, &verdict); err != nil {
		return err
	}
	if !verdict.Would {
		return fmt.Errorf("%s cannot be decommissioned: %w", node, verdict.Reasons)
	}
	return d.print("%s can be decommissioned; %s would move\n", node,
		english.Plural(verdict.Partitions, "partition", ""))
}

// follow prints each change of a draining node until the node has left.
func (d *decommission) follow(ctx context.Context, c *client.Client, node string) error {
	shown := "" // the last line printed
	for {
		var list health.Cluster
		if err := c.Call(ctx, http.MethodGet, membersPath, nil, nil, &list); err != nil {
			return fmt.Errorf("the decommission continues, but its progress is unknown: %w", err)
		}
		at := slices.IndexFunc(list.Members, func(m health.Member) bool { return m.ID == node })
		if at < 0 {
			return d.print("%s has left the cluster and can be stopped\n", node)
		}
		m := list.Members[at]
		if !m.Draining && shown != "" { // the first response may come from a lagging replica
			return fmt.Errorf("the decommission of %s was cancelled", node)
		}

		line := fmt.Sprintf("%s: partitions left: %d, moving: %d", node, m.Partitions, m.Outbound)
		for _, r := range m.Blocked {
			line += "; " + r.Message
		}
		if line != shown {
			shown = line
			d.note("%s", line)
		}
		time.Sleep(decommissionPoll)
	}
}
