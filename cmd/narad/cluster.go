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

	"github.com/spf13/cobra"

	"narad/cluster"
	"narad/cmd/narad/internal/config"
)

const membersPath = "/v1/cluster/members"

func (a *app) clusterCommand() *cobra.Command {
	return group("cluster", "Manage the nodes, and partitions that move between them",
		a.clusterStatusCommand(), a.membersCommand(), a.joinCommand(),
		a.movesCommand(), a.decommissionCommand(), a.restoredCommand(), a.recoverCommand())
}

// memberList is the server's answer about its members.
type memberList struct {
	Members []listedMember `json:"members"`
	Joining []listedMember `json:"joining"`
}

type listedMember struct {
	ID          string              `json:"id"`
	Addr        string              `json:"addr"`
	APIAddr     string              `json:"api_addr"`
	Status      string              `json:"status"`
	Draining    bool                `json:"draining"`
	Partitions  int                 `json:"owned_partitions"`
	Outbound    int                 `json:"outbound_moves"`
	Voter       bool                `json:"voter"`
	Leader      bool                `json:"leader"`
	Blocked     []reason            `json:"decommission_blocked"`
	Stuck       []cluster.StuckMove `json:"stuck_moves"`
	StatusError string              `json:"status_error"`
	Report      struct {
		NotReady    string               `json:"not_ready"`
		Faulty      bool                 `json:"faulty"`
		Degraded    []string             `json:"degraded"`
		Refused     int                  `json:"partitions_refused"`
		BrokenLinks []cluster.BrokenLink `json:"broken_links"`
	} `json:"node_status"`
}

// reason is an obstacle to a decommission.
type reason struct {
	Code    string `json:"code"`
	Message string `json:"message"`
}

func (m listedMember) role() string {
	switch {
	case m.Leader:
		return "leader"
	case m.Voter:
		return "voter"
	}
	return "no vote"
}

func (m listedMember) state() string {
	state := m.Status
	if state == "alive" && m.StatusError != "" {
		state = "silent"
	}
	if m.Draining {
		state += ", draining"
	}
	return state
}

// askCluster gets a list from the server. It decodes the answer, and also returns it as it came.
func (a *app) askCluster(
	ctx context.Context, path string, detail bool, into any,
) (answer json.RawMessage, err error) {
	c, err := a.client()
	if err != nil {
		return nil, err
	}
	query := url.Values{}
	if detail {
		query.Set("detail", "true")
	}
	if err := c.Call(ctx, http.MethodGet, path, query, nil, &answer); err != nil {
		return nil, err
	}
	if err := json.Unmarshal(answer, into); err != nil {
		return nil, fmt.Errorf("cannot decode the server's answer: %w", err)
	}
	return answer, nil
}

func (a *app) printMembers(list memberList) error {
	t := a.table("NODE", "SERVER", "FOR PEERS", "STATUS", "ROLE", "PARTITIONS")
	for _, m := range slices.Concat(list.Members, list.Joining) {
		t.row(m.ID, cmp.Or(m.APIAddr, "-"), m.Addr, m.state(), m.role(), m.Partitions)
	}
	return t.flush()
}

func memberPath(node, verb string) string {
	return membersPath + "/" + url.PathEscape(node) + "/" + verb
}

func (a *app) membersCommand() *cobra.Command {
	var detail, asJSON bool
	cmd := &cobra.Command{
		Use: "members", Short: "List the nodes", Args: noArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			var list memberList
			answer, err := a.askCluster(cmd.Context(), membersPath, detail, &list)
			if err != nil {
				return err
			}
			if asJSON || detail {
				return a.printJSON(answer)
			}
			return a.printMembers(list)
		},
	}
	cmd.Flags().BoolVar(&detail, "detail", false, "also show the state that each node reports; "+
		"prints JSON")
	jsonFlag(cmd, &asJSON)
	cmd.AddCommand(&cobra.Command{
		Use: "forget NODE", Short: "Remove a dead node that owns no partition",
		Args: args(1, 1, "the name of one node"),
		RunE: func(cmd *cobra.Command, names []string) error {
			return a.send(cmd.Context(), http.MethodPost, memberPath(names[0], "forget"), nil, nil)
		},
	})
	return cmd
}

func (a *app) joinCommand() *cobra.Command {
	r := serveRun{app: a}
	cmd := &cobra.Command{
		Use: "join", Short: "Run a new node in the cluster of a running server", Args: noArgs,
		Long: `Run a server like "narad serve", as a further node of a cluster. The command asks the server
of --server for the members and uses them as cluster.peers. The node needs NARAD_CLUSTER_SECRET, and
an address for its peers in cluster.advertise_addr or cluster.addr.

` + exitSection,
		RunE: func(cmd *cobra.Command, _ []string) error {
			peers, err := a.peersOfServer(cmd.Context())
			if err != nil {
				return err
			}
			a.note(`"narad serve" starts this node again with NARAD_CLUSTER_PEERS=%s`, peers)
			r.fixed = []config.Flag{{Key: "cluster.peers", Name: "--server", Value: peers}}
			return r.run(cmd.Flags(), config.Sources{Joining: true})
		},
	}
	r.allFlags(cmd.Flags())
	return cmd
}

// peersOfServer returns the members of a running cluster as a value for cluster.peers.
func (a *app) peersOfServer(ctx context.Context) (string, error) {
	var list memberList
	if _, err := a.askCluster(ctx, membersPath, false, &list); err != nil {
		return "", err
	}
	var peers []string
	for _, m := range list.Members {
		if m.APIAddr != "" { // a lone node lists itself without one
			peers = append(peers, m.ID+"@"+m.Addr)
		}
	}
	if len(peers) == 0 {
		return "", errors.New("the server is no member of a cluster: start it with cluster.peers first")
	}
	return strings.Join(peers, ","), nil
}
