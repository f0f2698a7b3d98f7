package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"narad/client"
	"narad/cluster/health"
	"narad/server/config"
)

const membersPath = "/v1/cluster/members"

func (a *app) clusterCommand() *cobra.Command {
	return group("cluster", "Manage cluster members and partition moves",
		a.clusterStatusCommand(), a.membersCommand(), a.joinCommand(),
		a.movesCommand(), a.decommissionCommand(), a.replaceCommand(), a.restoredCommand(),
		a.recoverCommand(), a.scrubCommand())
}

// stateText returns the STATUS column.
func stateText(m health.Member) string {
	state := m.State()
	if state != "alive" && m.SilenceS > 0 {
		state += ", no heartbeat for " + ageText(time.Duration(m.SilenceS)*time.Second)
	}
	if m.Draining {
		state += ", draining"
	}
	return state
}

// getCluster fetches a cluster route and decodes the response. It also returns the raw JSON, for
// --json. With detail, the server asks each node for its own report.
func (a *app) getCluster(
	ctx context.Context, path string, detail bool, into any,
) (resp json.RawMessage, err error) {
	c, err := a.client()
	if err != nil {
		return nil, err
	}
	query := url.Values{}
	if detail {
		query.Set("detail", "true")
	}
	if err := c.Call(ctx, http.MethodGet, path, query, nil, &resp); err != nil {
		return nil, err
	}
	if err := json.Unmarshal(resp, into); err != nil {
		return nil, fmt.Errorf("cannot decode the server's response: %w", err)
	}
	return resp, nil
}

func (a *app) printMembers(list health.Cluster) error {
	t := a.table("NODE", "SERVER", "PEER ADDRESS", "STATUS", "ROLE", "PARTITIONS", "VERSION")
	for _, m := range slices.Concat(list.Members, list.Joining) {
		release, _, _ := strings.Cut(m.Report.Version, " ") // without the commit and Go version
		t.row(m.ID, cmp.Or(m.APIAddr, "-"), m.Addr, stateText(m), m.Role(), m.Partitions,
			cmp.Or(release, "-"))
	}
	return t.flush()
}

func memberPath(node, verb string) string {
	return membersPath + "/" + url.PathEscape(node) + "/" + verb
}

func (a *app) membersCommand() *cobra.Command {
	var detail, asJSON bool
	cmd := &cobra.Command{
		Use:   "members",
		Short: "List the nodes",
		Args:  noArgs,
		Long: `List the nodes. The server asks each one for its status, which is one of:

  alive     it responds
  silent    it does not respond, but the leader has not marked it dead yet
  dead      the leader has had no heartbeat from it for 30 seconds
  joining   it is not a member yet
  draining  it is being decommissioned; shown after one of the others`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			var list health.Cluster
			// The table needs the detail too, for its STATUS and VERSION columns.
			resp, err := a.getCluster(cmd.Context(), membersPath, detail || !asJSON, &list)
			if err != nil {
				return err
			}
			if asJSON || detail {
				return a.printJSON(resp)
			}
			return a.printMembers(list)
		},
	}
	cmd.Flags().BoolVar(&detail, "detail", false, "include each node's own status (implies --json)")
	jsonFlag(cmd, &asJSON)
	cmd.AddCommand(&cobra.Command{
		Use:   "forget NODE",
		Short: "Remove a dead node that owns no partitions",
		Args:  args(1, 1, "the name of one node"),
		RunE: func(cmd *cobra.Command, names []string) error {
			return a.send(cmd.Context(), http.MethodPost, memberPath(names[0], "forget"), nil, nil)
		},
	})
	return cmd
}

func (a *app) replaceCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "replace NODE",
		Short: "Give up a node's lost disk, so that it can rejoin with an empty one",
		Args:  args(1, 1, "the name of one node"),
		Long: `Give up a node's lost disk, with the messages that had no other copy. A node that starts with an
empty data directory waits for this command, because its disk may only be unmounted. Start the node
first, and send the command to any other. The former disk cannot be started again afterwards.

A node does not wait if all topics are replicated, or if it has cluster.auto_replace.`,
		RunE: a.withClient(func(cmd *cobra.Command, c *client.Client, names []string) error {
			path := memberPath(names[0], "replace")
			if err := c.Call(cmd.Context(), http.MethodPost, path, nil, nil, nil); err != nil {
				return err
			}
			return a.print("%s rejoins with its empty data directory\n", names[0])
		}),
	}
}

func (a *app) joinCommand() *cobra.Command {
	r := serveRun{app: a}
	cmd := &cobra.Command{
		Use:   "join",
		Short: "Start a new node and join it to a running cluster",
		Args:  noArgs,
		Long: `Run a server like "narad serve", as a new member of an existing cluster. The command fetches the
member list from --server and uses it as cluster.peers. The node needs NARAD_CLUSTER_SECRET, and an
address that its peers can reach in cluster.advertise_addr or cluster.addr.

` + exitSection,
		RunE: func(cmd *cobra.Command, _ []string) error {
			peers, err := a.peersOfServer(cmd.Context())
			if err != nil {
				return err
			}
			a.note(`to restart this node, run "narad serve" with NARAD_CLUSTER_PEERS=%s`, peers)
			r.fixed = []config.Flag{{Key: "cluster.peers", Name: "--server", Value: peers}}
			from, err := containerMode()
			if err != nil {
				return err
			}
			from.Joining = true
			return r.run(cmd.Flags(), from)
		},
	}
	r.addAllFlags(cmd.Flags())
	return cmd
}

// peersOfServer returns the members of a running cluster as a value for cluster.peers.
func (a *app) peersOfServer(ctx context.Context) (string, error) {
	var list health.Cluster
	if _, err := a.getCluster(ctx, membersPath, false, &list); err != nil {
		return "", err
	}
	var peers []string
	for _, m := range list.Members {
		if m.APIAddr != "" { // a single node lists itself without one
			peers = append(peers, m.ID+"@"+m.Addr)
		}
	}
	if len(peers) == 0 {
		return "", errors.New("the server is not a cluster member: start it with cluster.peers first")
	}
	return strings.Join(peers, ","), nil
}
