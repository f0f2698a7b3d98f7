package main

import (
	"cmp"
	"net/http"
	"net/url"
	"time"

	"github.com/spf13/cobra"

	"narad/cluster"
)

const movesPath = "/v1/cluster/moves"

// listedMove is an entry in the response of GET /v1/cluster/moves.
type listedMove struct {
	Topic       string `json:"topic"`
	Partition   int    `json:"partition"`
	From        string `json:"from"`
	To          string `json:"to"`
	Blocked     string `json:"blocked"`
	WorkerError string `json:"worker_error"`

	Worker cluster.MoveProgress `json:"worker"`
}

func (a *app) movesCommand() *cobra.Command {
	var detail, asJSON bool
	cmd := &cobra.Command{
		Use:   "moves",
		Short: "List partition moves in progress",
		Args:  noArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			var list struct {
				Moves []listedMove `json:"moves"`
			}
			// The table needs the detail too, for the progress of each move.
			resp, err := a.getCluster(cmd.Context(), movesPath, detail || !asJSON, &list)
			if err != nil {
				return err
			}
			if asJSON || detail {
				return a.printJSON(resp)
			}
			return a.printMoves(list.Moves)
		},
	}
	cmd.Flags().BoolVar(&detail, "detail", false, "include each node's full report (implies --json)")
	jsonFlag(cmd, &asJSON)
	cmd.AddCommand(a.abortCommand())
	return cmd
}

func (a *app) printMoves(moves []listedMove) error {
	if len(moves) == 0 {
		return a.print("No moves in progress.\n")
	}
	t := a.table("TOPIC", "PARTITION", "FROM", "TO", "PHASE", "COPIED", "RATE", "LEFT", "PROBLEM")
	for _, m := range moves {
		w := m.Worker
		left := "-"
		if w.Rate > 0 && w.Total > w.Copied {
			seconds := 1 + (w.Total-w.Copied)/w.Rate // never 0 while bytes remain
			left = (time.Duration(seconds) * time.Second).String()
		}
		problem := cmp.Or(w.Blocked, m.Blocked, m.WorkerError, w.LastError, "-")
		t.row(m.Topic, m.Partition, m.From, m.To, cmp.Or(w.Phase, "-"), sizeText(w.Copied),
			sizeText(w.Rate)+"/s", left, problem)
	}
	return t.flush()
}

func (a *app) abortCommand() *cobra.Command {
	var target string
	cmd := &cobra.Command{
		Use:   "abort TOPIC PARTITION",
		Short: "Abort a move",
		Args:  args(2, 2, "a topic and a partition"),
		RunE: func(cmd *cobra.Command, names []string) error {
			query := url.Values{}
			if target != "" {
				query.Set("target", target)
			}
			path := movesPath + "/" + url.PathEscape(names[0]) + "/" + url.PathEscape(names[1])
			return a.send(cmd.Context(), http.MethodPost, path+"/abort", query, nil)
		},
	}
	cmd.Flags().StringVar(&target, "target", "", "abort only if this node is the move's target")
	return cmd
}
