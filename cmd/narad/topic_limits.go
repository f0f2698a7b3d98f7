package main

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"narad/client"
	"narad/cluster/health"
	"narad/internal/metastore"
	"narad/server/declare/terms"
)

// limitFlags are the flags for a topic's limits.
type limitFlags struct {
	concurrency, rate string
	burst             time.Duration
}

func (l *limitFlags) add(f *pflag.FlagSet) {
	f.StringVar(&l.concurrency, "concurrency", "",
		"the `number` of messages that may be leased at once, by all consumers together; or none")
	f.StringVar(&l.rate, "rate", "",
		"how fast messages are leased, by all consumers together: 10/s, 60/m, 1000/h; or none")
	durationVar(f, &l.burst, "burst", 0, "idle time that a rate may save up: 100ms, the default, to 1m")
}

// patch returns the limits that the user gave.
func (l *limitFlags) patch(f *pflag.FlagSet) (p client.LimitsPatch, err error) {
	if p.Concurrency, err = parseGiven(f, "concurrency", terms.ParseConcurrency); err != nil {
		return p, err
	}
	if p.Rate, err = parseGiven(f, "rate", rateText); err != nil {
		return p, err
	}
	if f.Changed("burst") && (l.burst == 0 || l.burst%time.Millisecond != 0) {
		return p, usagef("--burst must be 100ms to 1m in whole milliseconds, such as 1s")
	}
	p.BurstMs = given(f, "burst", l.burst.Milliseconds())
	return p, nil
}

// settings is like patch, for a new topic.
func (l *limitFlags) settings(f *pflag.FlagSet) (client.Limits, error) {
	p, err := l.patch(f)
	return client.Limits{
		Concurrency: orZero(p.Concurrency),
		Rate:        orZero(p.Rate),
		BurstMs:     orZero(p.BurstMs),
	}, err
}

// parseGiven parses the value of a flag, or returns nil if the user has not set it.
func parseGiven[T any](f *pflag.FlagSet, name string, parse func(string) (T, error)) (*T, error) {
	if !f.Changed(name) {
		return nil, nil
	}
	v, err := parse(f.Lookup(name).Value.String())
	if err != nil {
		return nil, usagef("--%s %v", name, err)
	}
	return &v, nil
}

func rateText(text string) (string, error) {
	r, err := terms.ParseRate(text)
	return r.String(), err
}

func orZero[T any](p *T) (v T) {
	if p != nil {
		v = *p
	}
	return v
}

// limitsIn converts a topic's limits to the form that can calculate with them.
func limitsIn(t client.Topic) *metastore.Topic {
	m := &metastore.Topic{Partitions: int32(max(t.Partitions, 1))}
	m.Concurrency, m.BurstMs = int32(t.Concurrency), t.BurstMs
	m.Rate, _ = metastore.ParseRate(t.Rate) // the server has checked it
	return m
}

// addLimitRows adds a topic's limits and their shares to the output of `topic info`.
func addLimitRows(w table, t client.Topic) {
	m := limitsIn(t)
	if m.Concurrency > 0 {
		w.row("concurrency", fmt.Sprint(m.Concurrency)+concurrencyShares(m))
	}
	if m.Rate.IsSet() {
		text := fmt.Sprintf("%v, with a burst of %s", m.Rate, terms.Duration(m.Burst()))
		if m.Partitions > 1 {
			text += fmt.Sprintf("; 1/%d of it for each partition", m.Partitions)
		}
		w.row("rate", text)
	}
}

func concurrencyShares(m *metastore.Topic) string {
	most, fewest := m.ConcurrencyShare(0), m.ConcurrencyShare(m.Partitions-1)
	switch {
	case m.Partitions == 1:
		return ""
	case most == fewest:
		return fmt.Sprintf("; %d for each partition", most)
	}
	return fmt.Sprintf("; %d or %d for each partition", fewest, most)
}

// adviseOnNew says what a user may not expect of a topic that has just been created.
func (a *app) adviseOnNew(ctx context.Context, t client.Topic) {
	if !t.Tracked && isTerminal(a.stderr) { // a script has made its choice
		a.note("jobs that can fail want --backoff 1s,10s,1m")
	}
	a.warnOfCap(t)
	if t.Partitions > 1 || t.Replicas > 1 || !limitsIn(t).Throttles() {
		return
	}
	var list health.Cluster // stays empty for a user who may not see it
	if _, _ = a.getCluster(ctx, membersPath, false, &list); len(list.Members) > 1 {
		a.note("%s has one partition, so it delivers nothing while that node is down; "+
			"--replicas 3 avoids that", t.Name)
	}
}

// warnOfLimits warns about limits that a topic has just been given. It reports no error, because
// the change has been made.
func (a *app) warnOfLimits(ctx context.Context, c *client.Client, name string) {
	t, err := c.Topic(ctx, name)
	if err != nil {
		return
	}
	a.warnOfCap(t)
	m := limitsIn(t)
	var longest int64
	for _, p := range t.PartitionStats {
		longest = max(longest, backlogIn(p).Waiting)
	}
	takesMs := float64(longest) * m.Rate.Interval(m.Partitions).Seconds() * 1000
	if t.RetentionMs > 0 && takesMs > float64(t.RetentionMs) {
		a.note("at %v, the backlog of %s outlasts its retention of %s, which would delete unacked "+
			"messages; raise the rate or the retention", m.Rate, t.Name, retentionText(t.RetentionMs))
	}
}

// warnOfCap warns about a concurrency that the cap on each partition's leases keeps out of reach.
func (a *app) warnOfCap(t client.Topic) {
	if share := limitsIn(t).ConcurrencyShare(0); share > t.MaxInFlight {
		a.note("--max-in-flight still allows %s only %d leases per partition; raise it to %d",
			t.Name, t.MaxInFlight, share)
	}
}

// waitingFor lists the limits that keep a topic's messages waiting, or returns "".
func waitingFor(t client.Topic) string {
	var limits []string
	for _, p := range t.PartitionStats {
		if p.Backlog != nil && p.WaitingFor != "" && !slices.Contains(limits, p.WaitingFor) {
			limits = append(limits, p.WaitingFor)
		}
	}
	return strings.Join(limits, ", ")
}
