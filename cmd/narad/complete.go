package main

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
)

// completionTimeout is how long an unresponsive server can block the shell.
const completionTimeout = 2 * time.Second

var (
	// topicArgs are the words in a command's Use that stand for a topic.
	topicArgs = []string{"TOPIC", "PARENT", "CHILD"}
	// notOnServer lists the commands whose topic is new.
	notOnServer = []string{"topic add"}
	// flagsWithTopic lists the flags that take a topic, by command.
	flagsWithTopic = map[string][]string{
		"topic add": {"parent", "dead-letter"}, "topic edit": {"dead-letter"},
		"redrive": {"to"}, "salvage": {"to"}, "remote test": {"source"},
		"message ls": {"source"}, "message redrive": {"source", "to"},
	}
)

// addCompletions makes the shell complete the topic names among cmd's arguments and flags.
func (a *app) addCompletions(cmd *cobra.Command, path string) {
	for _, name := range flagsWithTopic[path] {
		_ = cmd.RegisterFlagCompletionFunc(name, a.completeTopic) // the flag exists
	}

	words := strings.Fields(cmd.Use)[1:] // the placeholders after the command's name
	if len(words) == 0 || !slices.Contains(topicArgs, words[0]) {
		return
	}
	cmd.ValidArgsFunction = func(
		cmd *cobra.Command, args []string, prefix string,
	) ([]string, cobra.ShellCompDirective) {
		at := len(args) // the position being completed
		wantsTopic := at < len(words) && slices.Contains(topicArgs, words[at])
		if !wantsTopic || slices.Contains(notOnServer, path) {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		return a.completeTopic(cmd, args, prefix)
	}
}

// completeTopic returns the topics that begin with prefix, or none after any error.
func (a *app) completeTopic(
	cmd *cobra.Command, _ []string, prefix string,
) (names []string, _ cobra.ShellCompDirective) {
	a.stdin = strings.NewReader("") // a password prompt would hang the shell
	c, err := a.client()
	if err != nil {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	ctx, cancel := context.WithTimeout(cmd.Context(), completionTimeout)
	defer cancel()
	topics, _ := c.Topics(ctx)
	for _, t := range topics {
		if strings.HasPrefix(t.Name, prefix) {
			names = append(names, t.Name)
		}
	}
	return names, cobra.ShellCompDirectiveNoFileComp
}
