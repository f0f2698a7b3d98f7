package broker

import (
	"cmp"
	"encoding/json"
	"errors"
	"maps"
	"slices"
	"time"

	"narad/engine"
	"narad/env"
	"narad/internal/metastore"
	"narad/server/broker/auth"
)

// A redrive task repeats [Call.Redrive] in the background, with the rights that its user has at
// each round. It is stored in the record of its dead-letter topic, so any node can report or cancel
// it, and it survives restarts. The owner of that topic's first partition runs it. While that
// partition moves, two nodes may briefly do so, which is safe because a redrive leases its
// messages.

// RedriveTask is the state of a task.
type RedriveTask struct {
	ID          string     `json:"id"`
	User        string     `json:"user,omitempty"`
	To          string     `json:"to,omitempty"`         // empty: each message's source
	PerSecond   int        `json:"per_second,omitempty"` // 0: no limit
	StartedAtMs int64      `json:"started_at_ms"`
	Status      TaskStatus `json:"status"`
	Failure     string     `json:"failure,omitempty"` // why it failed; it names no topic
	// Total is the number of messages at the start. The task moves no more, so that it also ends if
	// they keep coming back. Moved misses the round that a crash interrupts.
	Total int64 `json:"total"`
	Moved int64 `json:"moved"`
}

// TaskStatus is where a task stands. Only a running task changes its status.
type TaskStatus string

const (
	TaskRunning   TaskStatus = "running"
	TaskCompleted TaskStatus = "completed"
	TaskCancelled TaskStatus = "cancelled"
	TaskFailed    TaskStatus = "failed"
)

// Errors of [Call.StartRedriveTask] and [Call.CancelRedriveTask].
var (
	ErrNotDeadLetterTopic = Errorf(CodeConflict, "no topic sends its dead letters to this one")
	ErrTaskRunning        = Errorf(CodeConflict, "a task is already moving the topic's messages")
	ErrNoSuchTask         = Errorf(CodeNotFound, "no such task is running")
)

// KeptRedriveTasks is how many tasks a topic remembers.
const KeptRedriveTasks = 10

// tasksOf returns a topic's tasks, newest first. Only the first can be running.
func tasksOf(t *metastore.Topic) (tasks []RedriveTask) {
	if t.RedriveTasks != "" {
		_ = json.Unmarshal([]byte(t.RedriveTasks), &tasks) // only editTasks writes it
	}
	return tasks
}

func runningTask(tasks []RedriveTask) (*RedriveTask, bool) {
	if len(tasks) == 0 || tasks[0].Status != TaskRunning {
		return nil, false
	}
	return &tasks[0], true
}

// editTasks atomically replaces a topic's tasks with what edit returns. edit may run several times.
func editTasks(store metastore.Store, topic string, edit func([]RedriveTask) ([]RedriveTask, error)) error {
	now, _ := store.Get(topic)
	_, err := store.Update(topic, now.ID, func(t *metastore.Topic) error {
		tasks, err := edit(tasksOf(t))
		if err != nil {
			return err
		}
		text, err := json.Marshal(tasks)
		t.RedriveTasks = string(text)
		return err
	})
	if errors.Is(err, metastore.ErrOtherIncarnation) {
		return metastore.ErrTopicChanged
	}
	return err
}

// StartRedriveTask starts to move the messages of a dead-letter topic to their sources, or to the
// topic named to. It needs the grants of a redrive. A topic has one running task at a time.
func (c *Call) StartRedriveTask(topic, to string, perSecond int) (task RedriveTask, err error) {
	if err := c.admitChange(); err != nil {
		return task, err
	}
	if err := c.Require(auth.Consume, topic, ""); err != nil {
		return task, err
	}
	if to != "" {
		if err := c.Require(auth.Produce, to, ""); err != nil {
			return task, err
		}
	}
	if to == topic {
		return task, Errorf(CodeInvalidArgument, "a redrive must go to another topic")
	}
	if !c.b.state().TakesDeadLetters(topic) {
		return task, ErrNotDeadLetterTopic
	}
	if _, err := c.CountMessages(topic); err != nil { // for its flush
		return task, err
	}
	total, err := c.b.backlog(topic)
	if err != nil {
		return task, err
	}

	task = RedriveTask{
		ID: c.b.queue.NewMessageID(), User: c.User(), To: to, PerSecond: perSecond,
		StartedAtMs: c.b.Env().Wall().UnixMilli(), Status: TaskRunning, Total: total,
	}
	return task, editTasks(c.Store(), topic, func(tasks []RedriveTask) ([]RedriveTask, error) {
		if _, running := runningTask(tasks); running {
			return nil, ErrTaskRunning
		}
		return slices.Insert(tasks[:min(len(tasks), KeptRedriveTasks-1)], 0, task), nil
	})
}

// backlog returns the number of messages that are ready or leased. It fails unless it knows all.
func (b *Broker) backlog(topic string) (n int64, err error) {
	stats, err := b.queue.TopicStats(topic, engine.AnyPartition)
	for i := range stats.Partitions {
		p := &stats.Partitions[i]
		if p.Missing != "" {
			return 0, errOwnerDead
		}
		n += p.Unsettled()
	}
	return n, err
}

// CancelRedriveTask ends a running task and returns it. Its current round still finishes.
func (c *Call) CancelRedriveTask(topic, id string) (task RedriveTask, err error) {
	if err := c.admitChange(); err != nil {
		return task, err
	}
	if err := c.Require(auth.Consume, topic, ""); err != nil {
		return task, err
	}
	err = editTasks(c.Store(), topic, func(tasks []RedriveTask) ([]RedriveTask, error) {
		running, found := runningTask(tasks)
		if !found || running.ID != id {
			return nil, ErrNoSuchTask
		}
		running.Status = TaskCancelled
		task = *running
		return tasks, nil
	})
	return task, err
}

// RedriveTasks returns a topic's latest tasks, newest first, without the destinations that the user
// may not see.
func (c *Call) RedriveTasks(topic string) ([]RedriveTask, error) {
	if err := c.b.catchUp(); err != nil { // the task may have been started at another node
		return nil, err
	}
	if _, err := c.ReadTopic(topic); err != nil {
		return nil, err
	}
	t, _ := c.b.state().Topic(topic) // the engine's copy follows only its own settings
	tasks := tasksOf(&t)
	for i := range tasks {
		if !c.MaySee(tasks[i].To) {
			tasks[i].To = ""
		}
	}
	return tasks, nil
}

// RunRedriveTasks runs the tasks that fall to this node, and returns once the broker has stopped
// and their rounds have ended. Every node must call it, once. It is idle between metadata changes.
func (b *Broker) RunRedriveTasks() {
	changed := b.Env().NewWaiter()
	defer b.queue.Metastore().Watch(changed.Unpark)()
	defer b.Env().OnDone(b.stopping, changed.Unpark)()
	runners := b.Env().NewGroup()
	defer runners.Wait()

	var seen *metastore.State
	ended := map[string]*env.Event{} // of the topics that have a runner
	for ; !b.Stopping(); changed.Park() {
		state := b.state()
		names := state.ChangedTopics(seen)
		seen = state
		for _, name := range slices.Sorted(maps.Keys(ended)) {
			if ended[name].IsSet() {
				delete(ended, name)
				names = append(names, name) // a task may have started since runTasks last looked
			}
		}
		for _, name := range names {
			t, _ := state.Topic(name)
			if _, ours := b.taskToRun(state, &t); !ours || ended[name] != nil {
				continue
			}
			end := b.Env().NewEvent()
			ended[name] = end
			runners.Go("redrive task", func() {
				b.runTasks(name)
				end.Set()
				changed.Unpark()
			})
		}
	}
}

// taskToRun returns the running task of a topic in a state, if it falls to this node there.
func (b *Broker) taskToRun(state *metastore.State, t *metastore.Topic) (*RedriveTask, bool) {
	task, running := runningTask(tasksOf(t))
	ours := !b.clustered || state.Placement(t.Name).Serves(b.queue.ID(), 0)
	return task, running && ours && !b.Stopping()
}

// runTasks runs rounds until the topic has no task for this node.
func (b *Broker) runTasks(topic string) {
	var unsaved RedriveTask // its Moved counts messages that the stored task does not include yet
	for {
		state := b.state()
		t, _ := state.Topic(topic)
		task, ours := b.taskToRun(state, &t)
		if !ours {
			return
		}
		if unsaved.ID != task.ID {
			unsaved = RedriveTask{ID: task.ID}
		}

		nextSecond := b.Env().Now().Add(time.Second)
		task.Moved += unsaved.Moved
		moved := b.runRound(topic, task)
		unsaved.Moved += moved
		err := b.saveProgress(topic, task, unsaved.Moved)
		if err == nil {
			unsaved.Moved = 0
		}

		waits := task.Status == TaskRunning && (task.PerSecond > 0 || moved == 0)
		if err != nil || waits {
			b.Env().SleepUnless(nextSecond.Sub(b.Env().Now()), b.stopping)
		}
	}
}

// runRound makes one redrive, and returns how many messages it moved. If the task is over, it sets
// its status. Any error that may pass leaves the task running.
func (b *Broker) runRound(topic string, task *RedriveTask) (moved int64) {
	left := task.Total - task.Moved
	if left <= 0 {
		task.Status = TaskCompleted
		return 0
	}
	limit := min(left, int64(cmp.Or(task.PerSecond, engine.MaxRedrive)), engine.MaxRedrive)
	r := engine.RedriveRequest{Topic: topic, To: task.To, Max: int(limit)}
	result, err := b.redriveAs(task.User, r)
	if err == nil && result.Moved == 0 && result.Refused > 0 && r.Max < engine.MaxRedrive {
		// Refused messages have used the round up. Look behind them, but move no more.
		r.Max = engine.MaxRedrive
		r.AllowRecord = func(*metastore.Topic, *engine.Delivery) (bool, error) {
			limit--
			return limit >= 0, nil
		}
		result, err = b.redriveAs(task.User, r)
	}
	moved = int64(result.Moved)

	switch {
	case moved == left:
		task.Status = TaskCompleted
	case errors.Is(err, engine.ErrPaused), errors.Is(err, engine.ErrLimited): // the task waits
	case err != nil:
		switch code := Classify(err).Code; code {
		case CodePermissionDenied, CodeTopicNotFound, CodeNotTracked, CodeInvalidArgument, CodeConflict:
			task.Status, task.Failure = TaskFailed, string(code)
		}
	case moved == 0 && result.Refused > 0:
		task.Status = TaskFailed
		task.Failure = "some messages have no source, or their destination refuses them or the user"
	case moved == 0:
		if n, err := b.backlog(topic); err == nil && n == 0 {
			task.Status = TaskCompleted
		}
	}
	return moved
}

// saveProgress adds to the count of the stored task, and gives it the status of task unless it has
// been cancelled.
func (b *Broker) saveProgress(topic string, task *RedriveTask, moved int64) error {
	if moved == 0 && task.Status == TaskRunning {
		return nil
	}
	return editTasks(b.queue.Metastore(), topic, func(tasks []RedriveTask) ([]RedriveTask, error) {
		for i := range tasks {
			stored := &tasks[i]
			if stored.ID != task.ID {
				continue
			}
			stored.Moved += moved
			if stored.Status == TaskRunning {
				stored.Status, stored.Failure = task.Status, task.Failure
			}
		}
		return tasks, nil
	})
}

// redriveAs makes a redrive as a call of the user, with that user's grants and limits.
func (b *Broker) redriveAs(user string, r engine.RedriveRequest) (result engine.RedriveResult, err error) {
	err = b.RunAs(user, "redrive task", func(c *Call) error {
		result, err = c.Redrive(r)
		return err
	})
	return result, err
}
