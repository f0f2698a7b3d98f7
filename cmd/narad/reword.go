package main

import (
	"errors"
	"regexp"
	"strings"

	"github.com/spf13/cobra"

	"narad/client"
	"narad/internal/broker"
	"narad/internal/terms"
)

// setOnTopic matches the server's advice to change a topic, which takes another command.
var setOnTopic = regexp.MustCompile(`set (tracked|durable_leases) on topic ([\w.-]+)`)

// inFlags returns the text of err, in which a server's response names the flags of cmd instead of
// the API's fields.
func inFlags(cmd *cobra.Command, err error) string {
	e, ok := errors.AsType[*client.Error](err)
	// A schema's errors name the fields of a payload.
	if !ok || e.Text == "" || e.Code == string(broker.CodeSchemaRejected) {
		return err.Error()
	}

	text := setOnTopic.ReplaceAllStringFunc(e.Text, func(advice string) string {
		m := setOnTopic.FindStringSubmatch(advice)
		return `run "narad topic edit ` + m[2] + " --" + terms.Name(m[1]) + `"`
	})
	text = terms.Reword(text, cmd.Flags().Args(), func(name string) string {
		if name == "force" && cmd.Flag("abandon") != nil {
			name = "abandon" // --force only skips the prompt
		}
		if cmd.LocalFlags().Lookup(name) == nil {
			return ""
		}
		return "--" + name
	})
	return strings.Replace(err.Error(), e.Text, text, 1)
}
