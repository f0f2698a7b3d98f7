package main

import (
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"narad/client"
	"narad/server/broker"
	"narad/server/declare/terms"
)

// inFlags returns the text of err, in which a server's response names the flags of cmd instead of
// the API's fields.
func inFlags(cmd *cobra.Command, err error) string {
	e, ok := errors.AsType[*client.Error](err)
	if !ok || e.Text == "" {
		return err.Error()
	}
	text := e.Text
	switch broker.Code(e.Code) {
	case broker.CodeSchemaRejected:
		return err.Error() // its fields are those of a payload
	case broker.CodeNotTracked, broker.CodePermissionDenied:
		text = adviseTopicEdit(text)
	}
	text = terms.Reword(text, cmd.Flags().Args(), func(name string) string { return flagFor(cmd, name) })
	return strings.Replace(err.Error(), e.Text, text, 1)
}

// adviseTopicEdit turns the advice that may end text into the command that follows it. A response
// names the setting and the topic nowhere else.
func adviseTopicEdit(text string) string {
	for _, field := range []string{"tracked", "durable_leases"} {
		if problem, topic, found := strings.Cut(text, "set "+field+" on topic "); found {
			return fmt.Sprintf(`%srun "narad topic edit %s --%s"`, problem, topic, terms.Name(field))
		}
	}
	return text
}

// flagFor returns the flag with which cmd sets a [terms.Name], or "" if it has none.
func flagFor(cmd *cobra.Command, name string) string {
	if name == "force" && cmd.Flag("abandon") != nil {
		name = "abandon" // --force only skips the prompt
	}
	if cmd.LocalFlags().Lookup(name) == nil {
		return ""
	}
	return "--" + name
}
