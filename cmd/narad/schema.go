package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"narad/client"
	"narad/internal/textfile"
)

// maxDocument is the maximum schema size that a command reads, in bytes. The server's limit is
// lower.
const maxDocument = 1 << 20

// document resolves a flag value to a JSON document: inline JSON, @FILE, or - for standard input.
// It returns nil for an empty value.
func (a *app) document(from string) (json.RawMessage, error) {
	var text []byte
	var err error
	name, isFile := strings.CutPrefix(from, "@")
	switch {
	case from == "":
		return nil, nil
	case from == "-":
		name = textfile.Stdin
		text, err = textfile.Read(a.stdin, name, maxDocument)
	case isFile:
		text, err = textfile.ReadFile(name, maxDocument)
	default:
		name = "--schema"
		text, err = textfile.Read(strings.NewReader(from), name, maxDocument)
	}
	if err != nil {
		return nil, fmt.Errorf("cannot read the schema: %w", err)
	}
	if err := textfile.CheckJSON(text); err != nil {
		return nil, fmt.Errorf("the schema is not valid JSON: %s, %w", name, err)
	}
	return text, nil
}

func (a *app) topicSchemaCommand() *cobra.Command {
	var current, asJSON bool
	cmd := &cobra.Command{
		Use:   "schema TOPIC",
		Short: "Print all versions of a topic's schema, oldest first",
		Args:  args(1, 1, "the name of one topic"),
		RunE: a.withClient(func(cmd *cobra.Command, c *client.Client, names []string) error {
			s, err := c.Schemas(cmd.Context(), names[0])
			switch {
			case err != nil:
				return err
			case current && len(s.Versions) == 0:
				return fmt.Errorf("topic %s has no schema", names[0])
			case current:
				return a.printDocument(s.Versions[len(s.Versions)-1].Schema)
			case asJSON:
				return a.printJSON(s)
			}
			return a.printSchemas(s)
		}),
	}
	cmd.Flags().BoolVar(&current, "current", false, "print only the newest version")
	jsonFlag(cmd, &asJSON)
	return cmd
}

func (a *app) printSchemas(s client.Schemas) error {
	if len(s.Versions) == 0 {
		return a.print("topic %s has no schema\n", s.Topic)
	}
	for _, v := range s.Versions {
		if err := a.print("version %d\n", v.Version); err != nil {
			return err
		}
		if err := a.printDocument(v.Schema); err != nil {
			return err
		}
	}
	return nil
}

func (a *app) printDocument(doc json.RawMessage) error {
	var b bytes.Buffer
	if err := json.Indent(&b, doc, "", "  "); err != nil {
		return err
	}
	return a.print("%s\n", b.Bytes())
}
