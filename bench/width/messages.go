package width

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"

	"narad/client"
)

// produce sends messages in batches, in their order.
func (r *run) produce(topic string, all []client.Outgoing) {
	switch r.via {
	case viaHTTP:
		for batch := range slices.Chunk(all, 100) {
			var list []object
			for _, m := range batch {
				list = append(list, jsonOf(m, "delay_ms", m.Delay.Milliseconds()))
			}
			r.http("POST", topicPath(topic, "/produce/batch"), object{"messages": list}, nil)
		}
	case viaSQS:
		for batch := range slices.Chunk(all, 10) {
			var entries []object
			for _, m := range batch {
				entries = append(entries, sqsEntryOf(m))
			}
			r.sqsBatch("SendMessageBatch", topic, entries)
		}
	case viaCLI:
		var lines bytes.Buffer
		for _, m := range all {
			r.check(json.NewEncoder(&lines).Encode(jsonOf(m, "due_ms", time.Now().Add(m.Delay).UnixMilli())))
		}
		r.cli("message", "import", topic, "--file", r.file(lines.Bytes()))
	default:
		for batch := range slices.Chunk(all, 100) {
			r.check(r.client.ProduceBatch(r.ctx, topic, batch))
		}
	}
}

// jsonOf returns a message as a batch or a file has it. The two differ in how they give a delay.
func jsonOf(m client.Outgoing, delayField string, delay int64) object {
	o := object{"payload": json.RawMessage(m.Payload)}
	if m.Key != nil {
		o["key"] = string(m.Key)
	}
	if m.ID != "" {
		o["id"] = m.ID
	}
	if m.Delay > 0 {
		o[delayField] = delay
	}
	return o
}

func sqsEntryOf(m client.Outgoing) object {
	o := object{"MessageBody": string(m.Payload)}
	if m.Key != nil {
		o["MessageGroupId"] = string(m.Key)
	}
	if m.ID != "" {
		o["MessageDeduplicationId"] = m.ID
	}
	if m.Delay > 0 {
		o["DelaySeconds"] = int(m.Delay.Seconds())
	}
	return o
}

// produceOne sends a message that has only a payload, in a call of its own. A command would
// cost far more than the call, so rows of the CLI use the Go client.
func (r *run) produceOne(topic string, m client.Outgoing) {
	switch r.via {
	case viaHTTP:
		r.http("POST", topicPath(topic, "/produce"), json.RawMessage(m.Payload), nil)
	case viaSQS:
		r.sqs("SendMessage", topic, sqsEntryOf(m), nil)
	default:
		m.Topic = topic
		r.check(r.client.Produce(r.ctx, m))
	}
}

// store fills an empty topic as a preparation, and waits until it has all the messages.
func (r *run) store(topic string, all []client.Outgoing) {
	for batch := range slices.Chunk(all, 1000) {
		r.check(r.client.ProduceBatch(r.ctx, topic, batch))
	}
	r.awaitOpen(topic, len(all))
	if len(all) > 0 && all[0].Delay >= time.Minute {
		r.await("delayed messages", len(all), func() int {
			// A partition examines its messages when a consumer asks.
			if _, err := r.client.Consume(r.ctx, topic, client.ConsumeOptions{}); !errors.Is(err, client.ErrEmpty) {
				r.fail(cmp.Or(err, errors.New("a delayed message was delivered")))
			}
			return r.backlog(topic).Delayed
		})
	}
}

// stored creates a topic and stores messages in it.
func (r *run) stored(spec client.TopicSpec, all []client.Outgoing) string {
	topic := r.topic(spec)
	r.store(topic, all)
	return topic
}

type backlog struct {
	Waiting int `json:"waiting_messages"`
	Leased  int `json:"leased_messages"`
	Delayed int `json:"delayed_messages"`
}

func (b backlog) open() int { return b.Waiting + b.Leased + b.Delayed }

func (r *run) backlog(topic string) (b backlog) {
	r.check(r.client.Call(r.ctx, "GET", topicPath(topic, "/backlog"), nil, nil, &b))
	return b
}

// awaitOpen waits until a topic has exactly n messages that have not finished.
func (r *run) awaitOpen(topic string, n int) {
	r.await("open messages", n, func() int { return r.backlog(topic).open() })
}

// list returns the names of the open messages with an ID, or of all if that is empty.
func (r *run) list(topic, id string) (names []string) {
	switch r.via {
	case viaHTTP:
		query := url.Values{"limit": {"1000"}}
		if id != "" {
			query.Set("id", id)
		}
		for more := true; more && r.ok(); {
			var page struct {
				Messages []struct{ Name string }
				Next     string `json:"next_page_token"`
			}
			r.http("GET", topicPath(topic, "/messages?"+query.Encode()), nil, &page)
			for _, m := range page.Messages {
				names = append(names, m.Name)
			}
			query.Set("page_token", page.Next)
			more = page.Next != ""
		}
	case viaCLI:
		args := []string{"message", "ls", topic, "--limit", "0"}
		if id != "" {
			args = append(args, "--id", id)
		}
		for line := range strings.Lines(r.cli(args...)) {
			if name, _, _ := strings.Cut(line, " "); name != "NAME" { // each page has a heading
				names = append(names, name)
			}
		}
	default:
		selection, err := r.client.Select(r.ctx, topic, client.MessageFilter{All: id == "", ID: id})
		r.check(err)
		names = selection.Names
	}
	return names
}

// actOnAll applies an action to all of a topic's open messages.
func (r *run) actOnAll(action client.Action, topic string) {
	if r.via == viaCLI {
		r.cli("message", strings.Replace(string(action), "delete", "rm", 1), topic, "--all", "--yes")
		return
	}
	all := client.MessageFilter{All: true}
	r.checked(r.client.ActOnFilter(r.ctx, action, topic, all, client.ActionOptions{}))
}

// redrive moves all n messages of a dead-letter topic back.
func (r *run) redrive(dead string, n int) {
	switch r.via {
	case viaSQS:
		r.sqs("StartMessageMoveTask", "", object{"SourceArn": "arn:aws:sqs:us-east-1:000000000000:" + dead}, nil)
		r.awaitOpen(dead, 0)
	case viaCLI:
		r.cli("redrive", dead)
	default:
		r.await("moved messages", 0, func() int {
			for result := (client.RedriveResult{Moved: 1}); result.Moved > 0; n -= result.Moved {
				result = r.redriveSome(dead)
			}
			return n
		})
	}
}

func (r *run) redriveSome(dead string) (result client.RedriveResult) {
	if r.via == viaHTTP {
		r.http("POST", topicPath(dead, fmt.Sprint("/redrive?max=", client.MaxRedrive)), nil, &result)
		return result
	}
	result, err := r.client.Redrive(r.ctx, dead, client.RedriveOptions{Max: client.MaxRedrive})
	r.check(err)
	return result
}
