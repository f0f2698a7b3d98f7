package client

import (
	"context"
	"net/http"
	"time"
)

// searchWait is how long the server may search for a job.
const searchWait = 40 * time.Second

// JobState is what became of a job.
type JobState string

// Values of JobState. Later releases may add more.
const (
	JobWaiting  JobState = "waiting"
	JobDelayed  JobState = "delayed"
	JobRunning  JobState = "running"
	JobRetrying JobState = "retrying"
	JobDead     JobState = "dead"
	// JobFinished is a job that a worker has acked, or that a fanout-only topic has handed on.
	JobFinished JobState = "finished"
	JobDeleted  JobState = "deleted" // or cancelled
	JobUnknown  JobState = "unknown" // [FoundJob.Note] says why
)

// FoundJob describes a job by its open message, or else by its last one.
type FoundJob struct {
	State JobState `json:"state"`
	Note  string   `json:"note,omitempty"` // qualifies State, for people

	Topic     string `json:"topic"` // the topic, its dead-letter topic, or its parent
	Name      string `json:"name"`  // as in an [OpenMessage]
	ID        string `json:"id,omitempty"`
	AgeMs     int64  `json:"age_ms"`    // since the message was stored
	DueInMs   int64  `json:"due_in_ms"` // what is left of its delay, backoff or lease
	Failures  int    `json:"failures"`  // 0 once it has finished
	LastError string `json:"last_error,omitempty"`
}

// Findings is the result of [Client.FindJobs].
type Findings struct {
	Jobs     []FoundJob `json:"jobs"`     // the latest first
	Searched string     `json:"searched"` // for people: how far back the search went
	// Gaps has a sentence for each part that could not be searched. Unless it is empty, a job that
	// is missing from Jobs may yet be open.
	Gaps []string `json:"gaps"`
	// Next is set if the search has run out of time. Pass it to [Client.FindMoreJobs].
	Next string `json:"next_page_token,omitempty"`
}

// FindJobs says what became of the jobs that match f, in a topic and its dead-letter topic. f must
// have an ID or a key, and no other field. It needs the read or the consume grant, and searches the
// dead-letter topic only with one on that too. The server reads their messages, which can take
// about 20 s if they are large.
func (c *Client) FindJobs(ctx context.Context, topic string, f MessageFilter) (Findings, error) {
	return c.FindMoreJobs(ctx, topic, f, "")
}

// FindMoreJobs continues a search further back. token is its [Findings.Next], and topic and f are
// as before. The result may repeat a job.
func (c *Client) FindMoreJobs(
	ctx context.Context, topic string, f MessageFilter, token string,
) (found Findings, err error) {
	q, err := f.params()
	if err != nil {
		return found, err
	}
	if token != "" {
		q.add("page_token", token)
	}
	_, err = c.do(ctx, call{
		method: http.MethodGet, path: topicPath(topic, "/jobs"), query: q.String(),
		wait: searchWait, want: http.StatusOK, into: jsonResponse{&found},
	})
	return found, err
}

// CancelJob deletes the job that this user has produced with an ID, unless it is running. It needs
// only the produce grant. After nil, no crash or failover brings the job back, and its ID is free.
//
// It returns [ErrLeased] if the job is running, and [ErrExists] if the topic is plain or has
// children. [ErrMessageGone] means that no such job is waiting or, unless [Error.NotDone] is true,
// that an attempt whose response was lost may have cancelled it.
func (c *Client) CancelJob(ctx context.Context, topic, id string) error {
	q, err := MessageFilter{}.WithID(id).params()
	if err != nil {
		return err
	}
	_, err = c.do(ctx, call{
		method: http.MethodPost, path: topicPath(topic, "/jobs/cancel"), query: q.String(),
		wait: searchWait, want: http.StatusNoContent,
	})
	return err
}
