package main

import (
	"errors"
	"math"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"narad/client"
)

func (a *app) messageFindCommand() *cobra.Command {
	var id, key, token string
	var asJSON bool
	cmd := &cobra.Command{
		Use:   "find TOPIC",
		Short: "Say what became of a job",
		Long: `Say what became of the jobs with an ID or a key, in a topic and its dead-letter topic: waiting,
delayed, running, retrying, dead, finished or deleted, and unknown if the search cannot tell.
Finished means that a worker has acked the job. The latest comes first. You need the read or the
consume grant.

It lists the open jobs, reads back for a few seconds, and says how far it got. If the time runs out,
it prints how to continue. It exits with status 1 if it finds no job, or could not search a part of
a topic.`,
		Args: topicOfJob,
		RunE: func(cmd *cobra.Command, names []string) error {
			if id == "" && key == "" {
				return usagef("give the job's --id or --key")
			}
			c, err := a.client()
			if err != nil {
				return err
			}
			filter := client.MessageFilter{ID: id, Key: []byte(key)}
			found, err := c.FindMoreJobs(cmd.Context(), names[0], filter, token)
			if err != nil {
				return err
			}
			if asJSON {
				err = a.printJSON(found)
			} else {
				err = a.printFindings(found)
			}
			for _, gap := range found.Gaps {
				err = errors.Join(err, errors.New(gap))
			}
			if found.Next != "" {
				a.note("the search has run out of time; to go further back, repeat it with --continue %s",
					found.Next)
			}
			if len(found.Jobs) == 0 && found.Next != "" {
				err = errors.Join(err, errors.New("no job was found so far"))
			} else if len(found.Jobs) == 0 {
				err = errors.Join(err, errors.New("no job was found"))
			}
			return err
		},
	}
	cmd.Flags().StringVar(&id, "id", "", "the job's ID")
	cmd.Flags().StringVar(&key, "key", "", "the jobs' key")
	cmd.Flags().StringVar(&token, "continue", "", "the token of a search that has run out of time")
	jsonFlag(cmd, &asJSON)
	return cmd
}

// topicOfJob accepts the name of one topic. A second argument is most likely the job's ID.
func topicOfJob(cmd *cobra.Command, names []string) error {
	if len(names) == 2 && !cmd.Flags().Changed("id") {
		return usagef("give the job's ID with a flag: %s %s --id %s",
			cmd.CommandPath(), quoteIfNeeded(names[0]), quoteIfNeeded(names[1]))
	}
	return args(1, 1, "the name of one topic")(cmd, names)
}

func (a *app) printFindings(found client.Findings) error {
	t := a.table()
	if len(found.Jobs) > 0 {
		t.row("STATE", "ID", "TOPIC", "NAME", "AGE", "DUE", "FAILURES", "LAST ERROR", "NOTE")
	}
	for _, j := range found.Jobs {
		age, due := time.Duration(j.AgeMs)*time.Millisecond, time.Duration(j.DueInMs)*time.Millisecond
		failures := "-" // those of a finished job are forgotten, so 0 could be wrong
		if j.Failures > 0 {
			failures = strconv.Itoa(j.Failures)
		}
		t.row(j.State, cell(j.ID, math.MaxInt), j.Topic, j.Name, ageText(age), dueText(due), failures,
			cell(j.LastError, math.MaxInt), cell(j.Note, math.MaxInt))
	}
	return errors.Join(t.flush(), a.print("%s\n", printable(found.Searched)))
}

func (a *app) messageCancelCommand() *cobra.Command {
	var id string
	cmd := &cobra.Command{
		Use:   "cancel TOPIC",
		Short: "Cancel a waiting job that you have produced",
		Long: `Delete the job that your user has produced with an ID, unless it is running. That frees the ID. You
need only the produce grant. A topic with children refuses, because they would run their copies.
To delete any other job, use "narad message rm".`,
		Args: topicOfJob,
		RunE: func(cmd *cobra.Command, names []string) error {
			if id == "" {
				return usagef("give the job's --id")
			}
			c, err := a.client()
			if err != nil {
				return err
			}
			if err := c.CancelJob(cmd.Context(), names[0], id); err != nil {
				return withDoubt(err)
			}
			return a.print("cancelled %s\n", printable(id))
		},
	}
	cmd.Flags().StringVar(&id, "id", "", "the ID that the job was produced with")
	return cmd
}
