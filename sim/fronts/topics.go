package fronts

import (
	"cmp"
	"encoding/json"
	"errors"
	"net/http"
	"net/url"
	"slices"

	"narad/cluster"
	"narad/engine"
	"narad/engine/private"
	"narad/inflight"
	"narad/internal/frames"
)

// missingTopic is in no workload. A request that lists it must serve its other topics as usual.
const missingTopic = "nowhere"

// topicsSummary is what the response to a multi-topic consume has besides its messages.
type topicsSummary struct {
	Topics []struct {
		Topic   string
		Failure *result
	}
}

type result struct {
	Status  int
	Outcome string
}

// ConsumeTopics is [cluster.Node.ConsumeTopics].
func (q *Queue) ConsumeTopics(
	r *private.ConsumeRequest, sources []cluster.Source, count int, fit func(*engine.Delivery) bool,
) ([]*engine.Delivery, error) {
	isUnknown := func(s cluster.Source) bool { return q.local(s.Topic).Name == "" }
	if fit != nil || slices.ContainsFunc(sources, isUnknown) || q.direct() {
		return withoutExtras(q.Node.ConsumeTopics(r, sources, count, fit))
	}
	return withoutExtras(q.receiveTopics(r, sources, count))
}

// receiveAsList consumes from one topic through the request for several, so that every workload
// meets that. The request reports some errors differently, so after one the topic's own route is
// asked.
func (q *Queue) receiveAsList(r *private.ConsumeRequest, count int) ([]*engine.Delivery, error) {
	sources := []cluster.Source{{Topic: r.Topic, Weight: 1 + q.w.Choose(3), Visibility: r.Visibility}}
	ds, err := q.receiveTopics(r, sources, count)
	if errors.Is(err, engine.ErrEmpty) && sources[0].Err != nil {
		wait := r.Wait
		defer func() { r.Wait = wait }()
		r.Wait = 0
		return q.receiveNative(r, count)
	}
	return ds, err
}

func (q *Queue) receiveTopics(
	r *private.ConsumeRequest, sources []cluster.Source, count int,
) ([]*engine.Delivery, error) {
	c, query := q.newCall("native consume of several topics", sources[0].Topic), url.Values{}
	set(query, "max", count)
	set(query, "wait", r.Wait)
	set(query, "describe", q.coin())

	listed, missingAt := sources, -1
	if q.coin() {
		listed, missingAt = pad(q, sources, cluster.Source{Topic: missingTopic, Weight: 5})
	}
	type topic struct {
		Topic  string `json:"topic"`
		Weight int    `json:"weight"`
		Max    int    `json:"max,omitempty"`
	}
	var want []topic
	for _, s := range listed {
		want = append(want, topic{s.Topic, s.Weight, s.Max})
	}

	c.expectConsume(r, consumeArgs{
		Partition: engine.AnyPartition, Count: count, Wait: min(r.Wait, engine.MaxWait), Fair: true,
	})
	c.consumeTopics = func(got *private.ConsumeRequest, asked []cluster.Source, count int, fit fitFunc) ([]*engine.Delivery, error) {
		var topics []topic
		for _, s := range asked {
			topics = append(topics, topic{s.Topic, s.Weight, s.Max})
		}
		c.same("the list of topics", topics, want)
		ds, err := c.Node.ConsumeTopics(got, sources, count, fit)
		for i := range asked {
			if i != missingAt {
				asked[i].Err = sources[slices.IndexFunc(sources, isTopic(asked[i].Topic))].Err
			}
		}
		return ds, err
	}

	framed := c.postTopics(query, map[string]any{"topics": want})
	left := c.ctx.Err() != nil && (c.err == nil || errors.Is(c.err, private.ErrCancelled))
	if !left && (errors.Is(c.err, engine.ErrEmpty) || c.succeeded(http.StatusOK)) {
		c.checkFailures(c.checkTopicsResponse(framed), listed, sources)
	}
	c.checkLeases()
	return c.leased, c.err
}

func isTopic(name string) func(cluster.Source) bool {
	return func(s cluster.Source) bool { return s.Topic == name }
}

// postTopics sends a multi-topic consume, and reports whether it has asked for frames.
func (c *call) postTopics(query url.Values, body any) (framed bool) {
	h := http.Header{"X-Narad-Client": {"sim"}}
	if framed = c.coin(); framed {
		h.Set("Accept", frames.ContentType)
	}
	c.do(c.native, "POST", &url.URL{Path: "/v1/consume", RawQuery: query.Encode()}, h, marshal(body))
	return framed
}

// checkTopicsResponse checks that the response has c.leased, and returns its summary.
func (c *call) checkTopicsResponse(framed bool) topicsSummary {
	c.same("the status", c.status, http.StatusOK)
	var got struct {
		Messages []delivery
		topicsSummary
	}
	body := c.Bytes()
	for framed {
		fields, payload, rest, err := frames.Cut(body)
		if c.parsed(err); len(rest) == 0 {
			body = fields
			break
		}
		var d delivery
		c.parsed(json.Unmarshal(fields, &d))
		d.Payload = payload
		got.Messages, body = append(got.Messages, d), rest
	}
	c.parsed(json.Unmarshal(body, &got))
	c.checkDeliveries(got.Messages, framed)
	return got.topicsSummary
}

// checkFailures checks that a summary reports exactly the errors of the listed topics.
func (c *call) checkFailures(summary topicsSummary, listed, sources []cluster.Source) {
	for _, s := range listed {
		err := engine.ErrTopicNotFound
		if s.Topic != missingTopic {
			err = sources[slices.IndexFunc(sources, isTopic(s.Topic))].Err
		}
		got := result{Status: http.StatusOK}
		for _, t := range summary.Topics {
			if t.Topic == s.Topic {
				got = *cmp.Or(t.Failure, &got)
			}
		}
		c.checkStatus(got.Status, got.Outcome, err, http.StatusOK)
	}
}

// ackAmongTopics acks leases of one topic in a multi-topic request, beside one of a topic that does
// not exist. It returns nil if the server has sent all of them to the topic's own route.
func (q *Queue) ackAmongTopics(topic string, handles []inflight.Handle, apply func() []error) []error {
	c := q.newCall("native ack of several topics", topic)
	var results []error
	c.settle = func(got []inflight.Handle, action private.Action) []error {
		c.same("the list of handles", got, handles)
		c.same("the action", action, private.Action{Op: private.OpAck})
		results = apply()
		return results
	}
	acks := []map[string]string{{"topic": missingTopic, "receipt_handle": "0:0:1"}}
	for _, h := range handles {
		acks = append(acks, map[string]string{"topic": topic, "receipt_handle": h.String()})
	}
	c.reached = true // a refusal does not reach it
	h := http.Header{"X-Narad-Client": {"sim"}}
	c.do(c.native, "POST", &url.URL{Path: "/v1/ack"}, h, marshal(map[string]any{"acks": acks}))
	c.same("the status", c.status, http.StatusOK)
	var got struct{ Results []result }
	c.parsed(json.Unmarshal(c.Bytes(), &got))
	c.same("the number of results", len(got.Results), len(acks))
	for i, r := range got.Results {
		if i == 0 || results == nil || !q.SingleNode() && errors.Is(results[i-1], engine.ErrUnavailable) {
			c.same("the status of a refused ack", r.Status, http.StatusPreconditionFailed)
		} else {
			c.checkStatus(r.Status, r.Outcome, results[i-1], http.StatusNoContent)
		}
	}
	return results
}
