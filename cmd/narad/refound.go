package main

import (
	"errors"
	"fmt"
	"net/http"
	"strings"

	"github.com/spf13/cobra"

	"narad/client"
	"narad/internal/health"
	"narad/internal/metastore"
)

func (a *app) refoundCommand() *cobra.Command {
	var force bool
	cmd := &cobra.Command{
		Use:   "refound",
		Short: "Revive replicated partitions that have lost two of their three disks",
		Args:  noArgs,
		Long: `Revive replicated partitions that have lost two of their three disks, in a cluster that still has a
leader. Start the affected nodes first, with empty data directories. Each partition continues from
its last copy, and the messages that this copy lacks are lost.`,
		Example: `  narad cluster refound`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			const question = "Give up the messages that were only on the lost disks?"
			if err := a.confirmOr(force, question, "nothing was changed"); err != nil {
				return err
			}
			c, err := a.client()
			if err != nil {
				return err
			}
			var result struct{ Groups []int }
			err = c.Call(cmd.Context(), http.MethodPost, "/v1/cluster/groups/refound", nil, nil, &result)
			if errors.Is(err, client.ErrUnavailable) && strings.Contains(err.Error(), metastore.ErrNoLeader.Error()) {
				return fmt.Errorf("%w. %s", err, health.RegainLeader)
			}
			if err != nil {
				return err
			}
			return a.print("refounded %d replication groups\n", len(result.Groups))
		},
	}
	cmd.Flags().BoolVarP(&force, "force", "f", false, "skip the confirmation prompt")
	return cmd
}
