package login

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"narad/internal/textfile"
)

// ContextsFile is the name of the contexts file.
const ContextsFile = "contexts.json"

const maxContextsBytes = 1 << 20

// Contexts is the content of the contexts file: saved servers by name. Passwords are stored in
// plain text, so only the owner may read the file.
type Contexts struct {
	Selected string           `json:"selected,omitempty"`
	Contexts map[string]Login `json:"contexts"`
}

// ContextsPath returns the path of the contexts file, in NARAD_CONFIG_DIR or else in narad/ under
// the user's configuration directory.
func ContextsPath() (string, error) {
	if dir := os.Getenv(EnvConfigDir); dir != "" {
		return filepath.Join(dir, ContextsFile), nil
	}
	dir, err := os.UserConfigDir()
	if err != nil {
		return "", fmt.Errorf("cannot find a directory for contexts: set NARAD_CONFIG_DIR")
	}
	return filepath.Join(dir, "narad", ContextsFile), nil
}

// LoadContexts reads the contexts file. A missing file means no contexts.
func LoadContexts(t Terminal) (Contexts, error) {
	none := Contexts{Contexts: map[string]Login{}}
	if isSetButEmpty(EnvConfigDir) { // the user's own contexts would name other servers
		return none, emptyVariableError(EnvConfigDir)
	}
	path, err := ContextsPath()
	if err != nil {
		return none, nil // without a directory, no context can have been saved
	}
	text, err := textfile.ReadFile(path, maxContextsBytes)
	if errors.Is(err, fs.ErrNotExist) {
		return none, nil
	}
	if err != nil {
		return none, err
	}
	if info, err := os.Stat(path); err == nil && info.Mode().Perm()&0o077 != 0 {
		t.Note("warning: %s may contain passwords and is readable by other users; run chmod 600 on it",
			path)
	}

	c := none
	if err := textfile.UnmarshalJSON(text, &c); err != nil {
		return none, fmt.Errorf("%s is corrupt: %w", path, err)
	}
	if c.Contexts == nil { // the file has null
		c.Contexts = map[string]Login{}
	}
	return c, nil
}

// MakeContextsDir creates the directory of the contexts file if necessary, and returns it.
func MakeContextsDir() (string, error) {
	if isSetButEmpty(EnvConfigDir) {
		return "", emptyVariableError(EnvConfigDir)
	}
	path, err := ContextsPath()
	if err != nil {
		return "", err
	}
	dir := filepath.Dir(path)
	if err := os.MkdirAll(dir, 0o700); err != nil { // such as in a container, which has no home
		return "", fmt.Errorf("%w; set NARAD_CONFIG_DIR to a directory that you may write", err)
	}
	return dir, nil
}

// Save atomically replaces the contexts file in dir.
func (c Contexts) Save(dir string) error {
	text, err := json.MarshalIndent(c, "", "  ")
	if err != nil {
		return err
	}

	f, err := os.CreateTemp(dir, ContextsFile+".*") // mode 0600
	if err != nil {
		return err
	}
	_, err = f.Write(append(text, '\n'))
	err = errors.Join(err, f.Sync(), f.Close())
	if err == nil {
		err = os.Rename(f.Name(), filepath.Join(dir, ContextsFile))
	}
	if err != nil {
		os.Remove(f.Name())
	}
	return err
}
