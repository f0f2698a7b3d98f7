package broker

import (
	"encoding/json"
	"time"

	"narad/cluster/operator"
	"narad/engine"
	"narad/internal/metastore"
	"narad/server/broker/auth"
	"narad/server/broker/schema"
)

// The engine produces a schedule's messages, and knows neither users nor schemas. So the checks of
// a produce are made here, whenever the schedule or the schema changes.

// checkNewSchedule checks the schedule of a new topic, whose schema is doc or nil.
func (c *Call) checkNewSchedule(topic string, s metastore.Scheduling, doc json.RawMessage) error {
	if s.Schedule == "" {
		return nil
	}
	if err := c.Require(auth.Produce, topic, ""); err != nil {
		return err
	}
	return c.checkSchedulePayload(topic, s, doc)
}

// checkEditedSchedule checks the schedule that t has after a patch and, unless that is nil, with
// the next version of its schema.
func (c *Call) checkEditedSchedule(t metastore.Topic, patch engine.TopicPatch, next *metastore.NextSchema) error {
	spec := engine.TopicSpec{
		Schedule: t.Schedule, TimeZone: t.TimeZone, SchedulePayload: t.SchedulePayload, Overlap: t.Overlap,
	}.With(patch)
	after := metastore.Scheduling{
		Schedule: spec.Schedule, TimeZone: spec.TimeZone, SchedulePayload: spec.SchedulePayload,
		Overlap: spec.Overlap, ScheduledAt: t.ScheduledAt,
	}
	latest, _ := c.b.state().LatestSchema(t.Name)
	if next != nil {
		latest.Document = next.Document
	}
	switch {
	case after != t.Scheduling:
		return c.checkNewSchedule(t.Name, after, latest.Document)
	case after.Schedule != "" && next != nil:
		return c.checkSchedulePayload(t.Name, after, latest.Document)
	}
	return nil
}

func (c *Call) checkSchedulePayload(topic string, s metastore.Scheduling, doc json.RawMessage) error {
	if doc == nil {
		return nil
	}
	err := schemaError(c.b.opts.Checker.Document(c.client.Context(), c.tenant().Name, func() error {
		compiled, err := schema.Restore(topic, 1, doc)
		if err != nil {
			return err
		}
		return compiled.Validate(s.Payload())
	}))
	if err != nil && codeOf(err) == CodeSchemaRejected {
		return Phrasef(CodeSchemaRejected, "{schedule_payload} does not match the topic's schema: %v", err)
	}
	return err
}

// schedulesPerPage bounds the searches of one request.
const schedulesPerPage = 200

// ListSchedules returns the first schedules that the user may read, among the topics that sort
// after the given one. next is where the following page begins, or "".
func (c *Call) ListSchedules(after string) (page []operator.Schedule, next string, _ error) {
	hasSchedule := func(t *metastore.Topic) bool { return t.Schedule != "" }
	topics, err := c.FindTopics(after, schedulesPerPage+1, hasSchedule)
	if err != nil {
		return nil, "", err
	}
	page, err = c.b.queue.Operator().Schedules(operator.SchedulesRequest{
		Topics: topics[:min(len(topics), schedulesPerPage)], MayRead: c.mayBrowse, Interrupted: c.interrupted,
	})
	if err == nil && len(page) < len(topics) {
		next = page[len(page)-1].Topic.Name
	}
	return page, next, err
}

// RunSchedule is [operator.Service.RunSchedule]. It needs the rights that setting the schedule
// does.
func (c *Call) RunSchedule(topic, at string, force bool) (time.Time, error) {
	if _, err := c.Managed(topic); err != nil {
		return time.Time{}, err
	}
	if err := c.Require(auth.Produce, topic, ""); err != nil {
		return time.Time{}, err
	}
	if err := c.admitDirect(topic); err != nil {
		return time.Time{}, err
	}
	r := operator.RunRequest{Topic: topic, For: at, Force: force, Interrupted: c.interrupted}
	ran, err := c.b.queue.Operator().RunSchedule(r, c.Guard)
	if err == nil {
		c.b.opts.Logger.Info("produced a scheduled run on request",
			"topic", topic, "run", ran.UTC(), "user", c.User(), "force", force)
	}
	return ran, err
}
