package main

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"

	"github.com/spf13/cobra"
)

func (a *app) clusterCommand() *cobra.Command {
	return group("cluster", "Manage the nodes, and partitions that move between them",
		a.membersCommand(), a.movesCommand(), a.decommissionCommand())
}

func detailed(detail bool) url.Values {
	if detail {
		return url.Values{"detail": {"true"}}
	}
	return nil
}

func (a *app) membersCommand() *cobra.Command {
	var detail, asJSON bool
	cmd := &cobra.Command{
		Use: "members", Short: "List the nodes", Args: noArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			c, err := a.client()
			if err != nil {
				return err
			}
			var answer json.RawMessage
			if err := c.Call(cmd.Context(), http.MethodGet, "/v1/cluster/members", detailed(detail), nil, &answer); err != nil {
				return err
			}
			if asJSON || detail {
				return a.printJSON(answer)
			}
			var list struct {
				Members []struct {
					ID         string `json:"id"`
					Addr       string `json:"addr"`
					Status     string `json:"status"`
					Draining   bool   `json:"draining"`
					Partitions int    `json:"owned_partitions"`
					Leader     bool   `json:"leader"`
				} `json:"members"`
			}
			if err := json.Unmarshal(answer, &list); err != nil {
				return fmt.Errorf("cannot decode the server's answer: %w", err)
			}
			t := a.table("NODE", "ADDRESS", "STATUS", "DRAINING", "PARTITIONS", "LEADER")
			for _, m := range list.Members {
				t.row(m.ID, m.Addr, m.Status, m.Draining, m.Partitions, m.Leader)
			}
			return t.flush()
		},
	}
	cmd.Flags().BoolVar(&detail, "detail", false, "also show the state that each node reports; "+
		"prints JSON")
	jsonFlag(cmd, &asJSON)
	cmd.AddCommand(&cobra.Command{
		Use: "forget NODE", Short: "Remove a node for good that will not return",
		Args: args(1, 1, "the name of one node"),
		RunE: func(cmd *cobra.Command, names []string) error {
			path := "/v1/cluster/members/" + url.PathEscape(names[0]) + "/forget"
			return a.send(cmd.Context(), http.MethodPost, path, nil, nil)
		},
	})
	return cmd
}

func (a *app) movesCommand() *cobra.Command {
	var detail bool
	var target string
	cmd := &cobra.Command{
		Use: "moves", Short: "List the partitions that are moving between nodes, as JSON", Args: noArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return a.send(cmd.Context(), http.MethodGet, "/v1/cluster/moves", detailed(detail), nil)
		},
	}
	cmd.Flags().BoolVar(&detail, "detail", false, "also show the progress that the nodes report")
	abort := &cobra.Command{
		Use: "abort TOPIC PARTITION", Short: "Abort a move", Args: args(2, 2, "a topic and a partition"),
		RunE: func(cmd *cobra.Command, names []string) error {
			query := url.Values{}
			if target != "" {
				query.Set("target", target)
			}
			path := "/v1/cluster/moves/" + url.PathEscape(names[0]) + "/" + url.PathEscape(names[1]) + "/abort"
			return a.send(cmd.Context(), http.MethodPost, path, query, nil)
		},
	}
	abort.Flags().StringVar(&target, "target", "", "abort only if the partition moves to this node")
	cmd.AddCommand(abort)
	return cmd
}

func (a *app) decommissionCommand() *cobra.Command {
	var dryRun, cancel bool
	cmd := &cobra.Command{
		Use: "decommission NODE", Short: "Move all partitions away from a node",
		Args: args(1, 1, "the name of one node"),
		RunE: func(cmd *cobra.Command, names []string) error {
			if dryRun && cancel {
				return usagef("use --dry-run or --cancel, not both")
			}
			path := "/v1/cluster/members/" + url.PathEscape(names[0]) + "/decommission"
			method, query := http.MethodPost, url.Values{}
			if cancel {
				method = http.MethodDelete
			}
			if dryRun {
				query.Set("dry_run", "true")
			}
			return a.send(cmd.Context(), method, path, query, nil)
		},
	}
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "only list the obstacles")
	cmd.Flags().BoolVar(&cancel, "cancel", false, "keep the node: cancel an earlier decommission")
	return cmd
}
