package main

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"narad/client"
)

func (a *app) userCommand() *cobra.Command {
	return group("user", "Manage users, grants, passwords and access keys",
		a.userAddCommand(), a.userGrantCommand(), a.userListCommand(), a.userRemoveCommand(),
		a.userPasswordCommand(), a.userKeyCommand())
}

const grantUsage = "permission as ACTION:TOPIC,TOPIC…, or admin; ACTION is produce, consume, " +
	"read, create or purge, and TOPIC may end in *; can be repeated"

// parseGrants parses grants such as "produce:orders,billing-*" and "admin". One text may have
// several, separated by spaces.
func parseGrants(texts []string) ([]client.Grant, error) {
	grants := []client.Grant{}
	for text := range strings.FieldsSeq(strings.Join(texts, " ")) {
		action, patterns, _ := strings.Cut(text, ":")
		g := client.Grant{Action: action}
		switch {
		case action == "admin" && patterns != "":
			return nil, usagef("--grant is %q, but admin takes no topics", text)
		case action == "admin":
		case !slices.Contains([]string{"produce", "consume", "read", "create", "purge"}, action):
			return nil, usagef("--grant is %q, but must be produce:TOPICS, consume:TOPICS, "+
				"read:TOPICS, create:TOPICS, purge:TOPICS or admin", text)
		case patterns == "":
			return nil, usagef(
				"--grant is %q, but %s needs topics, for example %[2]s:orders or %[2]s:*", text, action)
		default:
			g.Patterns = strings.Split(patterns, ",")
		}
		grants = append(grants, g)
	}
	return grants, nil
}

// grantsText formats a user's grants as parseGrants reads them.
func grantsText(u client.User) string {
	if u.Root {
		return "root"
	}
	var texts []string
	for _, g := range u.Grants {
		text := g.Action
		if len(g.Patterns) > 0 {
			text += ":" + strings.Join(g.Patterns, ",")
		}
		texts = append(texts, text)
	}
	return strings.Join(texts, " ")
}

// newPassword reads a new password from a flag, from the next line of standard input, or from the
// terminal, where it must be entered twice.
func (a *app) newPassword(cmd *cobra.Command, flag string, fromStdin bool) (string, error) {
	given := cmd.Flags().Lookup(flag)
	switch {
	case given != nil && given.Changed && fromStdin:
		return "", usagef("use --%s or --%s-stdin, not both", flag, flag)
	case given != nil && given.Changed && !utf8.ValidString(given.Value.String()):
		return "", usagef("--%s is not UTF-8", flag) // JSON would carry another password
	case given != nil && given.Changed:
		return given.Value.String(), nil
	case fromStdin:
		return a.readPassword()
	}

	first, err := a.askPassword("New password: ")
	if err != nil {
		return "", err
	}
	if first == "" {
		return "", usagef("no new password given: pass it with --%s-stdin", flag)
	}
	if !utf8.ValidString(first) {
		return "", errors.New("the password is not UTF-8; check the terminal's encoding")
	}
	second, err := a.askPassword("Repeat the password: ")
	if err == nil && first != second {
		err = errors.New("the passwords do not match")
	}
	return first, err
}

func (a *app) userAddCommand() *cobra.Command {
	var grants []string
	var fromStdin bool
	cmd := &cobra.Command{
		Use:   "add USER",
		Short: "Create a user",
		Args:  args(1, 1, "the name of one user"),
		RunE: func(cmd *cobra.Command, names []string) error {
			parsed, err := parseGrants(grants)
			if err != nil {
				return err
			}
			// If both passwords come from standard input, client reads the first line.
			c, err := a.client()
			if err != nil {
				return err
			}
			password, err := a.newPassword(cmd, "user-password", fromStdin)
			if err != nil {
				return err
			}
			u, err := c.CreateUser(cmd.Context(), names[0], password, parsed)
			if err != nil {
				return err
			}
			return a.print("created user %s\n", u.Name)
		},
	}
	f := cmd.Flags()
	f.StringArrayVar(&grants, "grant", nil, grantUsage)
	f.String("user-password", "",
		"the new user's password; visible to other local users in the process list")
	f.BoolVar(&fromStdin, "user-password-stdin", false,
		"read the new user's password from standard input"+stdinOrder)
	return cmd
}

func (a *app) userGrantCommand() *cobra.Command {
	var grants []string
	var replace bool
	cmd := &cobra.Command{
		Use:   "grant USER",
		Short: "Give a user more grants, or replace them",
		Long: `Add grants to those that a user has. To revoke some, list those that remain and add --replace.
--replace without --grant revokes them all.`,
		Args: args(1, 1, "the name of one user, and the grants as --grant"),
		RunE: func(cmd *cobra.Command, names []string) error {
			parsed, err := parseGrants(grants)
			if err != nil {
				return err
			}
			if len(parsed) == 0 && !replace {
				return usagef("user grant needs --grant, or --replace to revoke all grants")
			}
			c, err := a.client()
			if err != nil {
				return err
			}
			change := c.AddGrants
			if replace {
				change = c.SetGrants
			}
			u, err := change(cmd.Context(), names[0], parsed)
			if err != nil {
				return err
			}
			return a.print("grants of %s: %s\n", u.Name, grantsText(u))
		},
	}
	cmd.Flags().StringArrayVar(&grants, "grant", nil, grantUsage)
	cmd.Flags().BoolVar(&replace, "replace", false, "revoke every grant that is not listed")
	return cmd
}

func (a *app) userListCommand() *cobra.Command {
	var asJSON bool
	cmd := &cobra.Command{
		Use:   "ls",
		Short: "List users",
		Args:  noArgs,
		RunE: a.withClient(func(cmd *cobra.Command, c *client.Client, _ []string) error {
			users, err := c.Users(cmd.Context())
			if err != nil {
				return err
			}
			if asJSON {
				return a.printJSON(append([]client.User{}, users...)) // [] rather than null
			}
			t := a.table("USER", "CREATED", "GRANTS")
			for _, u := range users {
				t.row(u.Name, time.UnixMilli(u.CreatedAtMs).UTC().Format(time.RFC3339), grantsText(u))
			}
			return t.flush()
		}),
	}
	jsonFlag(cmd, &asJSON)
	return cmd
}

func (a *app) userRemoveCommand() *cobra.Command {
	var force bool
	cmd := &cobra.Command{
		Use:   "rm USER",
		Short: "Delete a user, leaving their topics without an owner",
		Args:  args(1, 1, "the name of one user"),
		RunE: a.withClient(func(cmd *cobra.Command, c *client.Client, names []string) error {
			question := fmt.Sprintf("Delete user %s?", names[0])
			if err := a.confirmOr(force, question, "user "+names[0]+" was not deleted"); err != nil {
				return err
			}
			if err := c.DeleteUser(cmd.Context(), names[0]); err != nil {
				return err
			}
			return a.print("deleted user %s\n", names[0])
		}),
	}
	cmd.Flags().BoolVarP(&force, "force", "f", false, "skip the confirmation prompt")
	return cmd
}

func (a *app) userPasswordCommand() *cobra.Command {
	var fromStdin, keepOld, dropOld bool
	cmd := &cobra.Command{
		Use:   "passwd [USER]",
		Short: "Change a password, by default your own",
		Args:  args(0, 1, "at most one user"),
		RunE: func(cmd *cobra.Command, names []string) error {
			l, err := a.login()
			if err != nil {
				return err
			}
			c, err := a.clientOf(l)
			if err != nil {
				return err
			}

			name := l.User
			if len(names) == 1 {
				name = names[0]
			}
			if name == "" {
				return usagef("user passwd needs a user name")
			}

			if dropOld {
				if keepOld || fromStdin {
					return usagef("--drop-old sets no password, so use it alone")
				}
				if err := c.DropOldPassword(cmd.Context(), name); err != nil {
					return err
				}
				return a.print("only the newest password of %s works now\n", name)
			}

			password, err := a.newPassword(cmd, "new-password", fromStdin)
			if err != nil {
				return err
			}
			current := "" // needed only for one's own password
			if name == l.User {
				current = l.Password
			}
			set, note := c.SetPassword, ""
			if keepOld {
				set, note = c.RotatePassword, "; the old one works until --drop-old"
			}
			if err := set(cmd.Context(), name, password, current); err != nil {
				return err
			}
			return a.print("changed the password of %s%s\n", name, note)
		},
	}
	cmd.Flags().BoolVar(&fromStdin, "new-password-stdin", false,
		"read the new password from standard input"+stdinOrder)
	cmd.Flags().BoolVar(&keepOld, "keep-old", false, "keep the current password valid too, for running clients")
	cmd.Flags().BoolVar(&dropOld, "drop-old", false, "end the password that --keep-old has kept")
	return cmd
}
