package main

import (
	"encoding/json"
	"fmt"
	"strings"

	"github.com/spf13/pflag"

	"narad/internal/metastore"
	"narad/internal/textfile"
	"narad/server/declare/terms"
)

// unitNames has the word for a flag's argument in the help.
var unitNames = map[metastore.Unit]string{
	metastore.UnitCount: "int", metastore.UnitMillis: "duration", metastore.UnitBytes: "size",
	metastore.UnitTopic: "topic", metastore.UnitRate: "rate", metastore.UnitDelays: "durations",
	metastore.UnitWeights: "weights", metastore.UnitText: "text",
}

// payloadSetting names the setting whose flag also takes @FILE.
const payloadSetting = "schedule_payload"

// textFlag is a [pflag.Value] that keeps its text for later.
type textFlag struct{ text, unit string }

func (f *textFlag) Type() string   { return f.unit }
func (f *textFlag) String() string { return f.text }

func (f *textFlag) Set(text string) error {
	f.text = text
	return nil
}

// addSettingFlags adds the flags for the settings of a new topic, or for those that an edit can
// change.
func addSettingFlags(f *pflag.FlagSet, isNew bool) {
	for _, s := range metastore.Settings {
		switch {
		case s.Fixed && !isNew:
		case s.Unit == metastore.UnitBool:
			f.Bool(s.Flag, false, s.Help)
		case s.Unit == metastore.UnitText:
			help := s.Help
			if s.DefaultText == "" {
				help += ", or none"
			} else if s.Name == payloadSetting {
				help += ", or @FILE"
			}
			f.Var(&textFlag{unit: unitNames[s.Unit]}, s.Flag, help)
			if isNew && s.DefaultText != "" {
				showDefault(f, s.Flag, s.DefaultText)
			}
		default:
			f.Var(&textFlag{unit: unitNames[s.Unit]}, s.Flag, s.Help+": "+terms.Allowed(&s))
			if isNew && s.Default != 0 {
				showDefault(f, s.Flag, terms.Format(&s, s.Default))
			}
		}
	}
}

// readSettingFlags checks the flags of addSettingFlags that the user has set, and stores their
// values in a request of the client.
func readSettingFlags(f *pflag.FlagSet, request any) (err error) {
	values := metastore.Values{}
	for _, s := range metastore.Settings {
		if f.Changed(s.Flag) {
			text := f.Lookup(s.Flag).Value.String()
			if name, isFile := strings.CutPrefix(text, "@"); isFile && s.Name == payloadSetting {
				content, err := textfile.ReadFile(name, maxDocument)
				if err != nil {
					return fmt.Errorf("cannot read --%s: %w", s.Flag, err)
				}
				text = string(content)
			}
			if values[s.Name], err = terms.Parse(&s, text); err != nil {
				return usagef("--%v", err)
			}
		}
	}
	// The client's types have the API's names in their JSON.
	text, err := json.Marshal(values)
	if err != nil {
		return err
	}
	return json.Unmarshal(text, request)
}
