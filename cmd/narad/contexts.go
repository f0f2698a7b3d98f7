package main

import (
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"narad/client"
	"narad/cmd/internal/login"
	"narad/env/vfs"
)

func (a *app) contextCommand() *cobra.Command {
	return group("ctx", "Manage contexts (saved servers and credentials)",
		a.contextAddCommand(),
		&cobra.Command{
			Use:   "select NAME",
			Short: "Set the default context",
			Args:  args(1, 1, "one name"),
			RunE: func(_ *cobra.Command, names []string) error {
				return a.changeContexts(names[0], func(c *login.Contexts) { c.Selected = names[0] })
			},
		},
		a.contextListCommand(),
		&cobra.Command{
			Use:   "rm NAME",
			Short: "Delete a context",
			Args:  args(1, 1, "one name"),
			RunE: func(_ *cobra.Command, names []string) error {
				return a.changeContexts(names[0], func(c *login.Contexts) {
					delete(c.Contexts, names[0])
					if c.Selected == names[0] {
						c.Selected = ""
					}
				})
			},
		},
	)
}

func (a *app) contextAddCommand() *cobra.Command {
	var replace bool
	cmd := &cobra.Command{
		Use:   "add NAME",
		Short: "Save a server and credentials as a context",
		Long: `Save --server, --user, --password-stdin and the path of --cacert, or their environment variables, as
a context. The first context saved becomes the default. The contexts file is readable only by you.`,
		Args: args(1, 1, "one name"),
		RunE: func(_ *cobra.Command, names []string) error { return a.addContext(names[0], replace) },
	}
	cmd.Flags().BoolVar(&replace, "replace", false, "replace a different context of the same name")
	return cmd
}

// addContext saves the login that the flags and the environment give.
func (a *app) addContext(name string, replace bool) error {
	if a.global.Context != "" {
		return usagef("ctx add does not accept --ctx")
	}
	l, err := a.global.Given(a.terminal())
	if err != nil {
		return err
	}
	if l.Server == "" {
		return usagef("ctx add needs --server")
	}
	if l, err = l.WithURLs(); err != nil {
		return err
	}
	if l.CACert != "" { // the context will be used from other directories
		if l.CACert, err = filepath.Abs(l.CACert); err != nil {
			return err
		}
	}
	// New only validates; it does not connect.
	if _, err := client.New(l.Server, client.Options{Username: l.User, CAFile: l.CACert}); err != nil {
		return usageError{err}
	}
	return a.editContexts(func(c *login.Contexts) error {
		if old, exists := c.Contexts[name]; exists && old != l && !replace {
			return fmt.Errorf("context %q already exists, for %s; --replace overwrites it", name, old.Server)
		}
		c.Contexts[name] = l
		if c.Selected == "" {
			c.Selected = name
		}
		return nil
	})
}

// changeContexts applies a change and saves the file. It fails if the named context does not exist.
func (a *app) changeContexts(name string, change func(*login.Contexts)) error {
	return a.editContexts(func(c *login.Contexts) error {
		if _, ok := c.Contexts[name]; !ok {
			return fmt.Errorf("unknown context %q", name)
		}
		change(c)
		return nil
	})
}

// lockPoll is the wait between two attempts to lock the contexts file.
const lockPoll = 10 * time.Millisecond

// editContexts applies a change to the contexts file, unless it returns an error. Commands that do
// so at the same time take turns, so none undoes another's change.
func (a *app) editContexts(change func(*login.Contexts) error) error {
	path, err := login.MakeContextsDir()
	if err != nil {
		return err
	}
	dir, err := vfs.OS{}.OpenRoot(path, false)
	if err != nil {
		return err
	}
	defer dir.Close()
	lock, err := dir.Lock(login.ContextsFile + ".lock")
	for errors.Is(err, vfs.ErrLocked) {
		time.Sleep(lockPoll)
		lock, err = dir.Lock(login.ContextsFile + ".lock")
	}
	if err != nil {
		return err
	}
	defer lock.Close()

	c, err := login.LoadContexts(a.terminal())
	if err != nil {
		return err
	}
	if err := change(&c); err != nil {
		return err
	}
	return c.Save(path)
}

func (a *app) contextListCommand() *cobra.Command {
	var asJSON bool
	cmd := &cobra.Command{
		Use:   "ls",
		Short: "List contexts, without passwords",
		Args:  noArgs,
		RunE: func(*cobra.Command, []string) error {
			c, err := login.LoadContexts(a.terminal())
			if err != nil {
				return err
			}
			return a.printContexts(c, asJSON)
		},
	}
	jsonFlag(cmd, &asJSON)
	return cmd
}

// printContexts lists the contexts. It copies their fields, so that JSON omits the passwords too.
func (a *app) printContexts(c login.Contexts, asJSON bool) error {
	type line struct {
		Name     string `json:"name"`
		Selected bool   `json:"selected"`
		Server   string `json:"server"`
		User     string `json:"user,omitempty"`
	}
	lines := []line{}
	for _, name := range slices.Sorted(maps.Keys(c.Contexts)) {
		l := c.Contexts[name]
		lines = append(lines, line{name, name == c.Selected, l.Server, l.User})
	}
	if asJSON {
		return a.printJSON(lines)
	}

	t := a.table("", "CONTEXT", "SERVER", "USER")
	for _, l := range lines {
		mark := ""
		if l.Selected {
			mark = "*"
		}
		t.row(mark, l.Name, l.Server, l.User)
	}
	return t.flush()
}
