package main

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"narad/client"
	"narad/internal/metastore"
)

// A backup is a directory with an export of each topic, and a manifest that has all the rest. The
// manifest is written last, so a directory without one is a backup that was interrupted. Later
// releases must go on reading it; see docs/reference/message-files.md.

const (
	manifestName    = "backup.json"
	manifestVersion = 1
)

// manifest is the content of the file manifestName.
type manifest struct {
	Version int   `json:"narad_backup"`
	BeganMs int64 `json:"began_ms"`
	// Omissions say why the backup may lack jobs. A restore refuses one that has any.
	Omissions []string `json:"omissions,omitempty"`
	// Lacks says what the cluster had, or may have had, that no backup keeps.
	Lacks  []string     `json:"lacks"`
	Users  []savedUser  `json:"users"`
	Topics []savedTopic `json:"topics"`
}

type savedUser struct {
	Name      string                `json:"username"`
	Grants    []client.Grant        `json:"grants,omitempty"`
	Passwords client.PasswordHashes `json:"password_hashes"`
}

type savedTopic struct {
	Name string `json:"name"`
	// Settings has the rows of [metastore.Settings], with the names and values of the HTTP API.
	Settings map[string]json.RawMessage `json:"settings"`
	Replicas int                        `json:"replicas,omitempty"`
	Owner    string                     `json:"owner,omitempty"`
	Paused   bool                       `json:"paused,omitempty"`
	Link     *savedLink                 `json:"link,omitempty"`
	// Schemas has all versions, oldest first. A child has none, since it gets those of its parent.
	Schemas []json.RawMessage `json:"schemas,omitempty"`
	// Messages and SHA256 are those in the trailer of its export.
	Messages int64  `json:"messages"`
	SHA256   string `json:"sha256"`
}

// savedLink is a child's link to its parent.
type savedLink struct {
	Parent      string `json:"parent"`
	DelayMs     int64  `json:"delay_ms,omitempty"`
	Paused      bool   `json:"paused,omitempty"`
	PauseReason string `json:"pause_reason,omitempty"`
}

// described returns t as a server would describe it, as far as its settings and its link go.
func (t *savedTopic) described() (topic client.Topic, _ error) {
	text, err := json.Marshal(t.Settings)
	if err == nil {
		err = json.Unmarshal(text, &topic)
	}
	topic.Name, topic.Replicas = t.Name, t.Replicas
	if t.Link != nil {
		topic.Parent, topic.FanoutDelayMs = t.Link.Parent, t.Link.DelayMs
	}
	return topic, err
}

// summary counts what the backup has.
func (m *manifest) summary() string {
	var messages int64
	for _, t := range m.Topics {
		messages += t.Messages
	}
	return fmt.Sprintf("%d topics, %d users and %d messages", len(m.Topics), len(m.Users), messages)
}

// lacksText lists what the backup lacks, for a note.
func (m *manifest) lacksText() string {
	return "the backup lacks:\n  - " + strings.Join(m.Lacks, "\n  - ")
}

// write durably adds the manifest to a directory.
func (m *manifest) write(dir string) error {
	f, err := os.CreateTemp(dir, manifestName+".tmp-*") // with mode 0600
	if err != nil {
		return err
	}
	defer os.Remove(f.Name())
	out := json.NewEncoder(f)
	out.SetIndent("", "  ")
	out.SetEscapeHTML(false)
	if err := errors.Join(out.Encode(m), f.Sync(), f.Close()); err != nil {
		return err
	}
	if err := os.Rename(f.Name(), filepath.Join(dir, manifestName)); err != nil {
		return err
	}
	return syncDirectory(dir)
}

// readManifest returns the manifest of a complete backup, and a name that no other backup has.
func readManifest(dir string) (_ *manifest, id string, _ error) {
	path := filepath.Join(dir, manifestName)
	text, err := os.ReadFile(path)
	if _, dirErr := os.Stat(dir); dirErr == nil && errors.Is(err, fs.ErrNotExist) {
		return nil, "", fmt.Errorf("%s has no %s, so it is no backup, or one that was interrupted",
			dir, manifestName)
	} else if err != nil {
		return nil, "", err
	}

	m := &manifest{}
	in := json.NewDecoder(bytes.NewReader(text))
	in.DisallowUnknownFields() // what a later release has saved must not be dropped without a word
	err = in.Decode(m)
	switch {
	case m.Version > manifestVersion:
		err = fmt.Errorf("it has version %d, and this release reads only %d", m.Version, manifestVersion)
	case err == nil:
		err = m.check()
	}
	if err != nil {
		return nil, "", fmt.Errorf("%s: %w", path, err)
	}
	sum := sha256.Sum256(text)
	return m, fmt.Sprintf("%x", sum[:6]), nil
}

// check finds what would stop a restore halfway, as far as that is possible without the server.
func (m *manifest) check() error {
	if m.Version != manifestVersion {
		return errors.New(`it lacks "narad_backup": 1`)
	}
	if len(m.Omissions) > 0 {
		return fmt.Errorf("the backup is incomplete: %s", strings.Join(m.Omissions, "; "))
	}
	for _, t := range m.Topics {
		if err := metastore.ValidateName(t.Name); err != nil { // it names a file
			return err
		}
		if len(t.Settings) == 0 {
			return fmt.Errorf("topic %s has no settings", t.Name)
		}
		for name := range t.Settings {
			if metastore.SettingNamed(name) == nil {
				return fmt.Errorf("topic %s has the setting %.64q, which this release does not know",
					t.Name, name)
			}
		}
	}
	return nil
}
