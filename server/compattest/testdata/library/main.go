// Command library writes n1/data and record.json with the engine of the checkout that it is built
// in. Its argument is "stopped" or "killed".
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"time"

	"narad/engine"
)

// The specs are JSON, so that this program outlasts changes to their Go types. Durations are in
// nanoseconds.
var specs = []string{
	`{"Name":"plain","Retention":0}`,
	`{"Name":"plain-week"}`,
	`{"Name":"delete-acked","Retention":0,"DeleteAcked":true}`,
	`{"Name":"tracked-dead","Tracked":true}`,
	`{"Name":"tracked","Backoff":[1000000000],"MaxDeliveries":5,"DeadLetterTopic":"tracked-dead"}`,
	`{"Name":"paused","Tracked":true}`,
	`{"Name":"durable","DurableLeases":true,"DeleteAcked":true}`,
	`{"Name":"ordered","Ordered":true}`,
	`{"Name":"limited","Tracked":true,"Concurrency":20,"Fair":true,"Weights":{"key":3},"MaxSizeBytes":1073741824}`,
	`{"Name":"fanout-only","Tracked":true,"FanoutOnly":true}`,
	`{"Name":"undispatched","Tracked":true}`,
}

const day = 24 * time.Hour

type object = map[string]any

var (
	ctx  = context.Background()
	e    *engine.Engine
	open = map[string]map[string]object{} // by topic and payload
)

func main() {
	check(os.Mkdir("n1", 0o700))
	e = must(engine.Open("n1/data", engine.Options{Codec: engine.CodecZstd}))
	for _, text := range specs {
		spec := engine.TopicSpec{Visibility: time.Hour, Retention: 7 * day}
		check(json.Unmarshal([]byte(text), &spec))
		t := must(e.CreateTopic(ctx, spec))
		open[t.Name] = map[string]object{}
		if t.Name != "tracked-dead" && t.Name != "undispatched" && !t.FanoutOnly {
			fill(t)
		}
	}
	check(e.Produce(ctx, engine.Message{Topic: "fanout-only", Payload: []byte("kept")}))
	open["fanout-only"]["kept"] = object{"state": "ready"}
	must(e.AlterTopic(ctx, "paused", engine.TopicPatch{DeliveryPaused: new(true)}))
	time.Sleep(2 * time.Second) // a crash may undo the acks of the last second

	var last []engine.Message
	for i := range 20 {
		job := fmt.Sprint("undispatched-", i)
		last = append(last, engine.Message{Payload: []byte(job)})
		open["undispatched"][job] = object{"state": "ready"}
	}
	check(os.WriteFile("record.json", must(json.MarshalIndent(object{
		"Written": time.Now(), "Open": open, "Expiring": []string{"plain-week"},
		"Topics": must(e.Topics(ctx, "", 100)),
		"Exchanges": []object{{
			"User": "admin:the password of the admin", "Request": "GET /v1/topics/tracked/jobs?id=id-acked",
			"Response": object{"jobs": []object{{"state": "finished"}}},
		}},
	}, "", " ")), 0o600))
	check(e.ProduceBatch(ctx, "undispatched", last))
	if os.Args[1] == "stopped" {
		check(e.Close())
	}
}

// fill brings one message into each state that the topic allows.
func fill(t engine.Topic) {
	states := open[t.Name]
	produce := func(job, key string, delay time.Duration) {
		m := engine.Message{Topic: t.Name, Key: []byte(key), Payload: []byte(job), Delay: delay}
		states[job] = object{"state": "ready", "key": key}
		if t.Tracked {
			m.ID, m.Headers = "id-"+job, map[string]string{"trace": job}
			states[job]["id"], states[job]["headers"] = m.ID, m.Headers
		}
		check(e.Produce(ctx, m))
	}
	lease := func(job string) *engine.Delivery {
		key := "key" // one partition, so that an ack can be ahead of a lease
		if t.Ordered {
			key = job
		}
		produce(job, key, 0)
		return must(e.Consume(ctx, engine.ConsumeRequest{Topic: t.Name, Wait: time.Minute}))
	}

	check(e.Ack(ctx, lease("acked")))
	if lease("leased"); t.DurableLeases {
		states["leased"]["state"] = "leased"
	} else {
		delete(states["leased"], "state") // the lease may end with the process
	}
	check(e.Ack(ctx, lease("acked-ahead")))
	delete(states, "acked")
	delete(states, "acked-ahead")
	if t.Tracked {
		check(e.Nack(ctx, lease("retrying"), engine.NackOptions{Delay: new(day), Error: "timeout"}))
		m := states["retrying"]
		m["state"], m["failures"], m["due"] = "retrying", 1, time.Now().Add(day)
	}
	if t.DeadLetterTopic != "" {
		check(e.Nack(ctx, lease("dead"), engine.NackOptions{Reject: true, Error: "invalid"}))
		states["dead"]["dead_letter"] = object{"topic": t.Name, "reason": "rejected", "error": "invalid"}
		open[t.DeadLetterTopic]["dead"] = states["dead"]
		delete(states, "dead")
	}
	if t.Ordered {
		produce("blocked", "retrying", 0)
		states["blocked"]["state"] = "blocked"
	} else if t.Tracked {
		produce("delayed", "key", day)
		states["delayed"]["state"], states["delayed"]["due"] = "delayed", time.Now().Add(day)
	}
	for i := range 4 {
		produce(fmt.Sprint("waiting-", i), fmt.Sprint(i), 0)
	}
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func must[T any](v T, err error) T {
	check(err)
	return v
}
