//go:build integration

package systemtest

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"narad/client"
	"narad/cluster/health"
)

const truthful rule = "an alarm means trouble, and trouble shows"

const (
	// restTime outlasts every threshold of the console, and a poll of the metrics.
	restTime = 16 * time.Second
	// lingerTime is how long a decommissioned node keeps running. It outlasts an election.
	lingerTime = 8 * time.Second
)

// alarmTopic is a topic whose figures and notes are known in advance.
type alarmTopic struct {
	client.TopicSpec
	retrying, delayed int  // jobs that stay so throughout the run
	flows             bool // other jobs keep arriving, and succeed
	feeds             bool // it has a child, and no workers
	abandoned         bool // but one has come after the deletion, and stopped
}

// fails reports whether all of the topic's jobs have failed.
func (t *alarmTopic) fails() bool { return t.retrying > 0 && !t.flows }

// alarmWatch reads the console and the gauges during a routine run, as an operator would.
type alarmWatch struct {
	*application
	topics   []alarmTopic
	reported sync.Map // a lasting alarm is one violation
}

// watchAlarms starts the watch. Call finish once the operations are over.
func (a *application) watchAlarms() (finish func()) {
	if !a.plan.has("routine") {
		return func() {}
	}
	w := &alarmWatch{application: a}
	w.drawTopics()
	ctx, stop := context.WithCancel(context.Background())
	var tasks sync.WaitGroup
	for _, t := range w.topics {
		w.prepare(t)
		if t.flows {
			tasks.Go(func() { w.flow(ctx, t.Name) })
		}
	}
	tasks.Go(func() {
		for ; ctx.Err() == nil; time.Sleep(3 * time.Second) {
			w.checkDisks(w.any())
		}
	})
	return func() {
		w.awaitThreeCopies()
		time.Sleep(restTime)
		w.checkAlerts()
		w.checkTopics()
		stop()
		tasks.Wait()
	}
}

func (w *alarmWatch) drawTopics() {
	rng := w.rng(94)
	retry := client.Retry{Tracked: true, BackoffMs: []int64{time.Hour.Milliseconds()}}
	spec := func(name string, r client.Retry) client.TopicSpec {
		return client.TopicSpec{
			Name: "alarms-" + name, Partitions: appPartitions, Replicas: 1 + 2*rng.IntN(2), Retry: r,
		}
	}
	w.topics = []alarmTopic{
		{TopicSpec: spec("mixed", retry), retrying: rng.IntN(3), delayed: rng.IntN(3), flows: true},
		{TopicSpec: spec("plain", client.Retry{}), flows: true},
		{TopicSpec: spec("failing", retry), retrying: 10 + rng.IntN(10), delayed: rng.IntN(3)},
		{TopicSpec: spec("parent", client.Retry{FanoutOnly: true}), feeds: true},
		{TopicSpec: spec("abandoned", client.Retry{Tracked: rng.IntN(2) == 0}), feeds: true, abandoned: true},
	}
}

// prepare creates a topic with its lasting jobs, and deletes one more job.
func (w *alarmWatch) prepare(t alarmTopic) {
	ctx, c := context.Background(), w.producer.client
	send := func(delay time.Duration) {
		check(c.Produce(ctx, client.Outgoing{Topic: t.Name, Payload: []byte("job"), Delay: delay}))
	}
	w.create(t.TopicSpec)
	w.awaitThreeCopies()

	send(0)
	w.await("a job to delete", time.Minute, func() error {
		for m, err := range c.OpenMessages(ctx, t.Name, client.MessageFilter{All: true}) {
			if err != nil {
				return err
			}
			return c.DeleteMessages(ctx, t.Name, []string{m.Name}, client.ActionOptions{})[0]
		}
		return fmt.Errorf("%s is empty", t.Name)
	})
	if t.feeds {
		w.create(client.TopicSpec{Name: t.Name + "-child", Parent: t.Name})
	}
	for range t.retrying {
		send(0)
		m := must(c.Consume(ctx, t.Name, client.ConsumeOptions{Wait: 10 * time.Second}))
		check(c.Nack(ctx, t.Name, m.Handle))
	}
	if t.abandoned {
		send(0)
		m := must(c.Consume(ctx, t.Name, client.ConsumeOptions{Wait: 10 * time.Second}))
		check(c.Ack(ctx, t.Name, m.Handle))
	}
	for range t.delayed {
		send(time.Hour)
	}
	if t.feeds {
		for range 3 * appPartitions {
			send(0)
		}
	}
}

// flow sends and completes jobs. It ignores errors, because one copy is unavailable at times.
func (w *alarmWatch) flow(ctx context.Context, topic string) {
	c := w.producer.client
	var worker sync.WaitGroup
	defer worker.Wait()
	worker.Go(func() {
		o := client.WorkOptions{Report: func(error) {}}
		check(c.Work(ctx, topic, o, func(context.Context, *client.Message) error { return nil }))
	})
	for ; ctx.Err() == nil; time.Sleep(500 * time.Millisecond) {
		_ = c.Produce(ctx, client.Outgoing{Topic: topic, Payload: []byte("job")})
	}
}

// report records a violation, unless the same subject has had one.
func (w *alarmWatch) report(subject, format string, args ...any) {
	if _, repeated := w.reported.LoadOrStore(subject+format, true); !repeated {
		w.broken(truthful, "%s: %s", subject, fmt.Sprintf(format, args...))
	}
}

// consoleData is the part of /status/data that the watch reads.
type consoleData struct {
	Problems health.Problems
	Topic    struct {
		Retrying, Delayed int
		Notes             health.Verdict
	}
}

func (p *process) console(topic string) (data consoleData, err error) {
	err = json.Unmarshal(p.get("/status/data?topic="+topic), &data)
	return data, err
}

var diskWarning = regexp.MustCompile(`(?i)power loss|the disk|backing up|cannot be written`)

// checkDisks checks what must hold even while a node is down.
func (w *alarmWatch) checkDisks(p *process) {
	data, _ := p.console("") // the node may be the one that is down
	for _, problem := range data.Problems {
		if diskWarning.MatchString(problem.Text) || recoveryAdvice.MatchString(problem.Text) {
			w.report("the console", "%s", problem.Text)
		}
	}
}

// thresholdAlert matches the alerts that compare one gauge with a number.
var thresholdAlert = regexp.MustCompile(
	`alert: (.*)\n +expr: '(?:(?:max|min|sum)(?: by \(\w+\) )?\()?(narad_\w+)(\{.*\})?\)? (>|==) (\w+)'`)

var labelMatcher = regexp.MustCompile(`(\w+)=~?"(.*?)"`)

// hasLabels reports whether a series satisfies the positive matchers of a selector.
func hasLabels(series, selector string) bool {
	for _, m := range labelMatcher.FindAllStringSubmatch(selector, -1) {
		if !must(regexp.MatchString(`[{,]`+m[1]+`="(`+m[2]+`)"`, series)) {
			return false
		}
	}
	return true
}

// isDeserved reports whether a series marks a topic whose jobs do all fail.
func (w *alarmWatch) isDeserved(series string) bool {
	return slices.ContainsFunc(w.topics, func(t alarmTopic) bool {
		return t.fails() && hasLabels(series, `problem="failing",topic="`+t.Name+`"`)
	})
}

// checkAlerts checks that the condition of no other such alert holds in a cluster at rest.
func (w *alarmWatch) checkAlerts() {
	alerts := thresholdAlert.FindAllStringSubmatch(string(must(os.ReadFile("../../deploy/alerts.yml"))), -1)
	if !slices.ContainsFunc(alerts, func(m []string) bool { return strings.Contains(m[2], "unpersisted") }) {
		w.violation("the alerts have changed their format: only %d are understood", len(alerts))
	}
	for _, p := range w.latest() {
		for line := range strings.Lines(string(p.get("/metrics"))) {
			series, value, _ := strings.Cut(strings.TrimSpace(line), " ")
			name, _, _ := strings.Cut(series, "{")
			for _, m := range alerts {
				alert, gauge, labels, operator, threshold := m[1], m[2], m[3], m[4], m[5]
				if name != gauge || !hasLabels(series, labels) || w.isDeserved(series) {
					continue
				}
				excess := must(strconv.ParseFloat(value, 64)) - must(strconv.ParseFloat(threshold, 64))
				if operator == ">" && excess > 0 || operator == "==" && excess == 0 {
					w.report(alert, "%s has %s %s", p.name, series, value)
				}
			}
		}
	}
}

// checkTopics checks the topics' figures, and that only the one whose jobs all fail is marked.
func (w *alarmWatch) checkTopics() {
	var metrics []byte
	for _, p := range w.latest() {
		metrics = append(metrics, p.get("/metrics")...)
	}
	for _, t := range w.topics {
		gauge := func(name string) int { return int(sum(metrics, name+`\{.*topic="`+t.Name+`"\}`)) }
		// A run is too short for the threshold of the alert on this gauge.
		age := gauge("narad_oldest_unconsumed_message_age_seconds")
		if behind := age > int(unservedTime.Seconds()); behind != t.abandoned {
			w.report(t.Name, "consumers seem %d s behind", age)
		}
		shown := must(w.any().console(t.Name)).Topic
		if marked := len(shown.Notes) > 0; marked != t.fails() && !t.abandoned {
			w.report(t.Name, "the console's notes are %v", shown.Notes)
		}
		topic := must(w.producer.client.Topic(context.Background(), t.Name))
		described := topic.Problems
		// Each node exports the whole verdict.
		exported := gauge("narad_topic_problem")
		if len(described) != len(shown.Notes) || (exported > 0) != (len(shown.Notes) > 0) {
			w.report(t.Name, "the console has %v, the API %v, and the nodes export %d problems",
				shown.Notes, described, exported)
		}
		for _, p := range topic.PartitionStats {
			if t.FanoutOnly && p.Backlog != nil && p.Waiting > 0 { // FAN-17
				w.report(t.Name, "%d messages are open, although the child has them", p.Waiting)
			}
		}
		want := [2]int{t.retrying, t.delayed}
		inConsole := [2]int{shown.Retrying, shown.Delayed}
		inGauges := [2]int{gauge("narad_retrying_messages"), gauge("narad_delayed_messages")}
		if inConsole != want || inGauges != want {
			w.report(t.Name, "%v jobs are retrying and delayed, but the console has %v and the gauges %v",
				want, inConsole, inGauges)
		}
	}
}
