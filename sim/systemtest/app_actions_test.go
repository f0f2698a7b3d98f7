//go:build integration

package systemtest

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"time"

	"narad/client"
)

const (
	backlogTopic   = "backlog"
	backlogLetters = "backlog-letters"

	gapless rule = "a key's jobs never run with gaps"
)

// filterActions is the feature "actions". While the steps go on, an operator deletes or
// dead-letters more than a page of an ordered topic's jobs, which a worker is busy with.
type filterActions struct {
	*application
	rng      *rand.Rand
	operator *client.Client

	jobsMu  sync.Mutex // guards the fields of the jobs
	backlog []backlogJob
}

// backlogJob is a job of backlogTopic. Its payload and its ID are its index.
type backlogJob struct {
	key               string
	started, selected bool
	result            error // of the action, if it was selected
}

func (j backlogJob) wasRemoved() bool { return j.selected && j.result == nil }

func (j backlogJob) mayBeRemoved() bool {
	e, ok := errors.AsType[*client.Error](j.result)
	return j.wasRemoved() || ok && !e.NotDone()
}

// newFilterActions creates the topics, and returns the operator's task.
func (a *application) newFilterActions() (operate func()) {
	if !a.plan.has("actions") {
		return func() {}
	}
	a.create(client.TopicSpec{Name: backlogLetters, Partitions: appPartitions, Replicas: 3, Retry: ordered})
	a.create(client.TopicSpec{
		Name: backlogTopic, Partitions: appPartitions, Replicas: 3,
		Retry: client.Retry{Ordered: true, MaxDeliveries: 100, DeadLetterTopic: backlogLetters},
	})
	f := &filterActions{application: a, rng: a.rng(94), operator: a.newPod().client}
	f.fill()
	return f.operate
}

// fill sends more than a page of jobs with the key k0, and among them a few with other keys.
func (f *filterActions) fill() {
	var all []client.Outgoing
	for i := range client.MaxPage*3/2 + f.rng.IntN(client.MaxPage) {
		key, id := "k0", strconv.Itoa(i)
		if f.rng.IntN(50) == 0 {
			key = fmt.Sprint("k", 1+f.rng.IntN(4))
		}
		f.backlog = append(f.backlog, backlogJob{key: key})
		all = append(all, client.Outgoing{Key: []byte(key), ID: id, Payload: []byte(id)})
	}
	for batch := range slices.Chunk(all, 500) {
		f.await("the backlog to be accepted", time.Minute, func() error {
			return f.operator.ProduceBatch(context.Background(), backlogTopic, batch)
		})
	}
}

func (f *filterActions) operate() {
	f.sleepUpTo(4 * time.Second) // the first step begins within three
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	worker := f.newPod().client
	f.tasks.Go(func() {
		if err := worker.Work(ctx, backlogTopic, client.WorkOptions{Report: func(error) {}}, f.start); err != nil {
			f.violation("Work on %s has given up: %v", backlogTopic, err)
		}
	})
	f.await("a job of the backlog to start", time.Minute, func() error {
		if !slices.ContainsFunc(f.snapshot(), func(j backlogJob) bool { return j.started }) {
			return errors.New("none has")
		}
		return nil
	})

	f.await("an action on a filter", time.Minute, f.act)
	f.await("the rest of the backlog to run", healTimeout, func() error { return f.any().isEmpty(backlogTopic) })
	f.checkBacklog()
}

func (f *filterActions) sleepUpTo(d time.Duration) { time.Sleep(time.Duration(f.rng.Int64N(int64(d)))) }

func (f *filterActions) snapshot() []backlogJob {
	f.jobsMu.Lock()
	defer f.jobsMu.Unlock()
	return slices.Clone(f.backlog)
}

func (f *filterActions) update(payload []byte, change func(*backlogJob)) {
	f.jobsMu.Lock()
	defer f.jobsMu.Unlock()
	change(&f.backlog[must(strconv.Atoi(string(payload)))])
}

func (f *filterActions) start(_ context.Context, m *client.Message) error {
	f.update(m.Payload, func(j *backlogJob) { j.started = true })
	time.Sleep(rand.N(100 * time.Millisecond))
	return nil
}

// act draws a filter and an action. If it returns an error, it has changed nothing.
func (f *filterActions) act() error {
	ctx := context.Background()
	filter := []client.MessageFilter{
		{All: true}, {Key: []byte("k0")}, {States: []client.State{client.StateBlocked, client.StateReady}},
	}[f.rng.IntN(3)]
	action := []client.Action{client.ActionDelete, client.ActionDeadLetter}[f.rng.IntN(2)]
	o := client.ActionOptions{Force: f.rng.IntN(2) == 0}
	o.Progress = func(int) error { // the user hesitates, and the steps strike between two batches
		f.sleepUpTo(time.Second)
		return nil
	}

	selected := client.Selection{Topic: backlogTopic}
	var payloads [][]byte
	for m, err := range f.operator.OpenMessages(ctx, backlogTopic, filter) {
		if err != nil {
			return err
		}
		selected.Names, payloads = append(selected.Names, m.Name), append(payloads, m.Message.Payload)
	}
	if len(payloads) <= client.MaxPage {
		f.violation("the filter %+v has selected only %d jobs", filter, len(payloads))
	}
	f.note("%s of %d jobs, force=%t", action, len(payloads), o.Force)
	for i, err := range f.operator.Act(ctx, action, selected, o) {
		f.update(payloads[i], func(j *backlogJob) { j.selected, j.result = true, err })
	}
	return nil
}

// checkBacklog checks that each job has run or was removed, and that no selected one has run in
// place of an earlier one of its key (MSG-05).
func (f *filterActions) checkBacklog() {
	skipped := map[string]int{} // by key: the last job that never started
	for i, j := range f.snapshot() {
		earlier, afterGap := skipped[j.key]
		switch {
		case j.started && j.selected && afterGap:
			f.broken(gapless, "job %d of %s ran, although job %d was removed", i, j.key, earlier)
			return
		case !j.started && !j.mayBeRemoved():
			f.violation("job %d of %s never ran, and was not removed: %v", i, j.key, j.result)
			return
		case !j.started:
			skipped[j.key] = i
		}
	}
	if len(skipped) == 0 && !f.waiveAfterCrash("action failed", f.loaded, f.now()) {
		f.violation("the action has removed no job")
	}
}
