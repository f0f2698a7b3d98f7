package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"github.com/spf13/cobra"

	"narad/client"
)

const contextsFile = "contexts.json"

// contexts is the content of the contexts file: saved servers by name. Passwords are stored in
// plain text, so only the owner may read the file.
type contexts struct {
	Selected string           `json:"selected,omitempty"`
	Contexts map[string]login `json:"contexts"`
}

// contextsPath returns the path of the contexts file, in NARAD_CONFIG_DIR or else in narad/ under
// the user's configuration directory.
func contextsPath() (string, error) {
	if dir := os.Getenv("NARAD_CONFIG_DIR"); dir != "" {
		return filepath.Join(dir, contextsFile), nil
	}
	dir, err := os.UserConfigDir()
	if err != nil {
		return "", fmt.Errorf("cannot find a directory for contexts: set NARAD_CONFIG_DIR")
	}
	return filepath.Join(dir, "narad", contextsFile), nil
}

// loadContexts reads the contexts file. A missing file means no contexts.
func (a *app) loadContexts() (contexts, error) {
	none := contexts{Contexts: map[string]login{}}
	path, err := contextsPath()
	if err != nil {
		return none, nil // without a directory, no context can have been saved
	}
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return none, nil
	}
	if err != nil {
		return none, err
	}
	if info, err := os.Stat(path); err == nil && info.Mode().Perm()&0o077 != 0 {
		a.note("warning: %s may contain passwords and is readable by other users; run chmod 600 on it",
			path)
	}

	c := none
	d := json.NewDecoder(bytes.NewReader(text))
	d.DisallowUnknownFields()
	if err := d.Decode(&c); err != nil {
		return none, fmt.Errorf("%s is corrupt: %w", path, err)
	}
	return c, nil
}

// save replaces the contexts file atomically.
func (c contexts) save() error {
	path, err := contextsPath()
	if err != nil {
		return err
	}
	dir := filepath.Dir(path)
	if err := os.MkdirAll(dir, 0o700); err != nil { // such as in a container, which has no home
		return fmt.Errorf("%w; set NARAD_CONFIG_DIR to a directory that you may write", err)
	}
	text, err := json.MarshalIndent(c, "", "  ")
	if err != nil {
		return err
	}

	f, err := os.CreateTemp(dir, contextsFile+".*") // mode 0600
	if err != nil {
		return err
	}
	_, err = f.Write(append(text, '\n'))
	err = errors.Join(err, f.Sync(), f.Close())
	if err == nil {
		err = os.Rename(f.Name(), path)
	}
	if err != nil {
		os.Remove(f.Name())
	}
	return err
}

func (a *app) contextCommand() *cobra.Command {
	return group("ctx", "Manage contexts (saved servers and credentials)",
		&cobra.Command{
			Use:   "add NAME",
			Short: "Save a server and credentials as a context",
			Long: `Save --server, --user, --password-stdin and the path of --cacert, or their environment variables, as
a context, replacing any context of the same name. The first context saved becomes the default. The
contexts file is readable only by you.`,
			Args: args(1, 1, "one name"),
			RunE: func(_ *cobra.Command, names []string) error { return a.addContext(names[0]) },
		},
		&cobra.Command{
			Use:   "select NAME",
			Short: "Set the default context",
			Args:  args(1, 1, "one name"),
			RunE: func(_ *cobra.Command, names []string) error {
				return a.changeContexts(names[0], func(c *contexts) { c.Selected = names[0] })
			},
		},
		a.contextListCommand(),
		&cobra.Command{
			Use:   "rm NAME",
			Short: "Delete a context",
			Args:  args(1, 1, "one name"),
			RunE: func(_ *cobra.Command, names []string) error {
				return a.changeContexts(names[0], func(c *contexts) {
					delete(c.Contexts, names[0])
					if c.Selected == names[0] {
						c.Selected = ""
					}
				})
			},
		},
	)
}

// addContext saves the login that the flags and the environment give.
func (a *app) addContext(name string) error {
	if a.global.context != "" {
		return usagef("ctx add does not accept --ctx")
	}
	l, err := a.givenLogin()
	if err != nil {
		return err
	}
	if l.Server == "" {
		return usagef("ctx add needs --server")
	}
	l.Server = withScheme(l.Server, l.scheme())
	if l.CACert != "" { // the context will be used from other directories
		if l.CACert, err = filepath.Abs(l.CACert); err != nil {
			return err
		}
	}
	// New only validates; it does not connect.
	if _, err := client.New(l.Server, client.Options{Username: l.User, CAFile: l.CACert}); err != nil {
		return usageError{err}
	}
	c, err := a.loadContexts()
	if err != nil {
		return err
	}
	c.Contexts[name] = l
	if c.Selected == "" {
		c.Selected = name
	}
	return c.save()
}

// changeContexts applies a change and saves the file. It fails if the named context does not exist.
func (a *app) changeContexts(name string, change func(*contexts)) error {
	c, err := a.loadContexts()
	if err != nil {
		return err
	}
	if _, ok := c.Contexts[name]; !ok {
		return fmt.Errorf("unknown context %q", name)
	}
	change(&c)
	return c.save()
}

func (a *app) contextListCommand() *cobra.Command {
	var asJSON bool
	cmd := &cobra.Command{
		Use:   "ls",
		Short: "List contexts, without passwords",
		Args:  noArgs,
		RunE: func(*cobra.Command, []string) error {
			c, err := a.loadContexts()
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
func (a *app) printContexts(c contexts, asJSON bool) error {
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
