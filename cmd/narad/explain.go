package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"narad/client"
	"narad/internal/phrase"
	"narad/server/declare/terms"
)

// errorFields holds what an error response says besides its text.
type errorFields struct {
	Parts phrase.Phrase `json:"parts"`
	Line  int           `json:"line"`        // at fault in a file of declared topics
	Next  int64         `json:"next_offset"` // after messages that were acked and deleted
}

// fieldsOf returns the fields of the response that caused err, if there is one.
func fieldsOf(err error) (fields errorFields) {
	if e, ok := errors.AsType[*client.Error](err); ok {
		_ = json.Unmarshal(e.Body, &fields) // any other body says nothing
	}
	return fields
}

// inFlags returns the text of err, in which a server's response names the flags of cmd instead of
// the API's fields, and has units.
func inFlags(cmd *cobra.Command, err error) string {
	parts := fieldsOf(err).Parts
	spelled := terms.Spell(parts, func(part phrase.Part) string {
		name := terms.Key(part)
		if name == "force" && cmd.Flag("abandon") != nil {
			name = "abandon" // --force only skips the prompt
		}
		switch {
		case part.Topic != "":
			return fmt.Sprintf(`run "narad topic edit %s --%s"`, part.Topic, name)
		case cmd.LocalFlags().Lookup(name) != nil:
			return "--" + name
		}
		return part.Text
	})
	return strings.Replace(err.Error(), parts.String(), spelled, 1)
}
