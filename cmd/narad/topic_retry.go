package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"narad/client"
	"narad/server/broker"
	"narad/server/declare/flagtext"
	"narad/server/declare/terms"
)

// retryFlags are the flags for a topic's retry settings.
type retryFlags struct {
	tracked, expire, durableLeases bool
	backoff, deadLetter            string
	maxDeliveries, dedupRecords    int
	dedupWindow                    time.Duration
}

func (r *retryFlags) add(f *pflag.FlagSet) {
	f.BoolVar(&r.tracked, "tracked", false,
		"make a plain topic a job queue, for good; implied by any retry flag")
	f.BoolVar(&r.expire, "expire", false,
		"let the retention remove messages that are not done too; =false turns it off")
	f.StringVar(&r.backoff, "backoff", "",
		`delays after each failure, such as 1s,10s,1m; the last one repeats; or none`)
	f.IntVar(&r.maxDeliveries, "max-deliveries", 0,
		"failures after which a message goes to --dead-letter, 1 to 1000")
	f.StringVar(&r.deadLetter, "dead-letter", "",
		`topic for messages that reach --max-deliveries, created if missing; none removes both`)
	flagtext.ZeroIs(f, "max-deliveries", terms.None)
	flagtext.EmptyIs(f, "backoff", terms.None)
	flagtext.EmptyIs(f, "dead-letter", terms.None)
	durationVar(f, &r.dedupWindow, "dedup-window", 0,
		"how long a message ID suppresses duplicates, at most 24h; 0 for the default, 10m")
	f.IntVar(&r.dedupRecords, "dedup-records", 0,
		"recent messages per partition that are checked for duplicates; 0 for the default, 100000")
	f.BoolVar(&r.durableLeases, "durable-leases", false,
		"keep leases through crashes too, for good; SQS queues need it")
}

// settings returns the retry settings that the user gave.
func (r *retryFlags) settings(f *pflag.FlagSet) (s client.Retry, err error) {
	s = client.Retry{
		Tracked:         r.tracked,
		Expire:          r.expire,
		MaxDeliveries:   r.maxDeliveries,
		DeadLetterTopic: r.deadLetter,
		DedupRecords:    r.dedupRecords,
		DurableLeases:   r.durableLeases,
	}
	if f.Changed("durable-leases") && !r.durableLeases {
		return s, usagef("--durable-leases cannot be turned off: leave it out")
	}

	if f.Changed("backoff") {
		s.BackoffMs = []int64{} // in a patch, this removes the backoff
	}
	for text := range strings.FieldsFuncSeq(r.backoff, func(c rune) bool { return c == ',' }) {
		d, err := terms.ParseDuration(strings.TrimSpace(text))
		if err != nil || d < 0 || d%time.Millisecond != 0 {
			return s, usagef(
				"--backoff has %q, but must list whole milliseconds with units, such as 1s,10s,1m", text)
		}
		s.BackoffMs = append(s.BackoffMs, d.Milliseconds())
	}

	s.DedupWindowMs = r.dedupWindow.Milliseconds()
	if r.dedupWindow%time.Millisecond != 0 {
		return s, usagef("--dedup-window is %s, but must be whole milliseconds", r.dedupWindow)
	}
	return s, nil
}

// addTo adds the retry settings that the user gave to a patch.
func (r *retryFlags) addTo(p *client.TopicPatch, f *pflag.FlagSet) error {
	if f.Changed("tracked") && !r.tracked {
		return usagef("--tracked cannot be turned off: leave it out")
	}
	s, err := r.settings(f)
	p.Tracked = s.Tracked
	p.DurableLeases = s.DurableLeases
	p.Expire = given(f, "expire", s.Expire)
	p.BackoffMs = s.BackoffMs
	p.MaxDeliveries = given(f, "max-deliveries", s.MaxDeliveries)
	p.DeadLetterTopic = given(f, "dead-letter", s.DeadLetterTopic)
	p.DedupWindowMs = given(f, "dedup-window", s.DedupWindowMs)
	p.DedupRecords = given(f, "dedup-records", s.DedupRecords)
	if p.DeadLetterTopic != nil && s.DeadLetterTopic == "" {
		p.MaxDeliveries = &s.MaxDeliveries // removing the topic also removes the limit
	}
	return err
}

// deadLetterSpec returns the settings of a new dead-letter topic, given those of its source. Its
// messages need as many copies, and a redrive keeps their order only if the topic does.
func deadLetterSpec(name string, replicas int, source client.Retry) client.TopicSpec {
	retry := client.Retry{Tracked: true, Ordered: source.Ordered}
	return client.TopicSpec{Name: name, Replicas: replicas, Retry: retry}
}

// withDeadLetterTopic makes a change that names a dead-letter topic, and creates that from spec if
// it is missing. It tries the change first, because the server reports a missing target only once
// the settings are valid. If the change is still rejected, it deletes the target again.
func (a *app) withDeadLetterTopic(
	ctx context.Context, c *client.Client, spec client.TopicSpec, change func() (client.Topic, error),
) (client.Topic, error) {
	t, err := change()
	if !hasCode(err, broker.CodeTargetNotFound) {
		return t, err
	}

	target := spec.Name
	_, createErr := c.CreateTopic(ctx, spec)
	t, err = change() // even after an error, because someone else may have created target
	if createErr != nil {
		if err == nil {
			return t, nil
		}
		return t, fmt.Errorf("create the dead-letter topic %s: %w", target, createErr)
	}

	e, ok := errors.AsType[*client.Error](err)
	rejected := ok && e.NotDone()
	if rejected && !usesTarget(ctx, c, target) {
		if deleteErr := c.DeleteTopic(ctx, target); deleteErr == nil {
			return t, err
		}
	}

	// target stays, so say so even if the change has failed.
	if printErr := a.print("created dead-letter topic %s\n", target); printErr != nil {
		return t, printErr
	}
	return t, err
}

// usesTarget reports whether a topic may be sending its dead letters to target. Someone else may
// have named it since it was created.
func usesTarget(ctx context.Context, c *client.Client, target string) bool {
	sources, err := deadLetterSources(ctx, c, target)
	return err != nil || len(sources) > 0
}

// deadLetterSources returns the topics that the user can see and whose dead letters go to target.
func deadLetterSources(ctx context.Context, c *client.Client, target string) ([]string, error) {
	topics, err := c.Topics(ctx)
	if err != nil {
		return nil, err
	}
	var sources []string
	for _, t := range topics {
		if t.DeadLetterTopic == target {
			sources = append(sources, t.Name)
		}
	}
	return sources, nil
}

// addRetryRows adds a tracked topic's settings to the output of `topic info`.
func addRetryRows(w table, r client.Retry) {
	var delays []string
	for _, ms := range r.BackoffMs {
		delays = append(delays, millisText(ms))
	}
	if r.Ordered {
		w.row("ordered", "by key")
	}
	if r.DurableLeases {
		w.row("durable leases", "yes")
	}
	w.row("backoff", cmp.Or(strings.Join(delays, ", "), "none"))
	if r.MaxDeliveries > 0 {
		w.row("max deliveries", r.MaxDeliveries)
		w.row("dead-letter topic", cmp.Or(r.DeadLetterTopic, "(hidden)"))
	}
	w.row("dedup window",
		fmt.Sprintf("%s, %d messages per partition", millisText(r.DedupWindowMs), r.DedupRecords))
}
