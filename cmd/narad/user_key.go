package main

import (
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"narad/client"
)

func (a *app) userKeyCommand() *cobra.Command {
	return group("key", "Manage the access keys with which SQS clients sign requests",
		a.keyAddCommand(), a.keyListCommand(), a.keyRemoveCommand())
}

func (a *app) keyAddCommand() *cobra.Command {
	var asJSON bool
	cmd := &cobra.Command{
		Use:   "add USER",
		Short: "Create an access key, and show its secret once",
		Long: `Create an access key with the user's grants. A user may have two. The output sets the
environment variables that AWS clients read. The secret cannot be shown again.`,
		Args: args(1, 1, "the name of one user"),
		RunE: a.withClient(func(cmd *cobra.Command, c *client.Client, names []string) error {
			key, err := c.CreateAccessKey(cmd.Context(), names[0])
			if err != nil {
				return err
			}
			if asJSON {
				return a.printJSON(key)
			}
			return a.print("AWS_ACCESS_KEY_ID=%s\nAWS_SECRET_ACCESS_KEY=%s\n", key.ID, key.Secret)
		}),
	}
	jsonFlag(cmd, &asJSON)
	return cmd
}

func (a *app) keyListCommand() *cobra.Command {
	var asJSON bool
	cmd := &cobra.Command{
		Use:   "ls USER",
		Short: "List a user's access keys",
		Args:  args(1, 1, "the name of one user"),
		RunE: a.withClient(func(cmd *cobra.Command, c *client.Client, names []string) error {
			keys, err := c.AccessKeys(cmd.Context(), names[0])
			if err != nil {
				return err
			}
			if asJSON {
				return a.printJSON(append([]client.AccessKey{}, keys...)) // [] rather than null
			}
			t := a.table("KEY", "CREATED", "BY")
			for _, k := range keys {
				t.row(k.ID, time.UnixMilli(k.CreatedAtMs).UTC().Format(time.RFC3339), k.CreatedBy)
			}
			return t.flush()
		}),
	}
	jsonFlag(cmd, &asJSON)
	return cmd
}

func (a *app) keyRemoveCommand() *cobra.Command {
	var force bool
	cmd := &cobra.Command{
		Use:   "rm USER KEY",
		Short: "Delete an access key, and end its long polls",
		Args:  args(2, 2, "the name of a user and the ID of a key"),
		RunE: a.withClient(func(cmd *cobra.Command, c *client.Client, names []string) error {
			user, id := names[0], names[1]
			question := fmt.Sprintf("Delete access key %s of %s?", id, user)
			if err := a.confirmOr(force, question, "access key "+id+" was not deleted"); err != nil {
				return err
			}
			if err := c.DeleteAccessKey(cmd.Context(), user, id); err != nil {
				return err
			}
			return a.print("deleted access key %s\n", id)
		}),
	}
	cmd.Flags().BoolVarP(&force, "force", "f", false, "skip the confirmation prompt")
	return cmd
}
