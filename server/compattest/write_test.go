package compattest

import (
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"maps"
	"net"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/stretchr/testify/require"

	"narad/internal/testutil/testcluster"
)

var (
	source = flag.String("source", "", "a checkout of the build whose data TestWrite writes")
	label  = flag.String("label", "", "the directory in testdata that TestWrite writes")
)

// TestWrite writes the archives of one build.
func TestWrite(t *testing.T) {
	if *source == "" {
		t.Skip(`"make stored-data" runs it`)
	}
	out := filepath.Join("testdata", *label)
	require.NoError(t, os.MkdirAll(out, 0o755))
	bin := t.TempDir()
	require.NoError(t, os.CopyFS(filepath.Join(*source, "cmd", "library"), os.DirFS("testdata/library")))
	run(t, *source, "go", "build", "-trimpath", "-o", bin, "./cmd/narad", "./cmd/library")

	for _, end := range []string{"stopped", "killed"} {
		for kind, nodes := range map[string]int{"library": 0, "node": 1, "cluster": 3} {
			t.Run(kind+"-"+end, func(t *testing.T) {
				t.Parallel() // each waits for the minute in which its schedules are due
				dir := t.TempDir()
				if nodes == 0 {
					run(t, dir, filepath.Join(bin, "library"), end)
				} else {
					writeWithServer(t, filepath.Join(bin, "narad"), dir, nodes, end == "killed")
				}
				pack(t, dir, filepath.Join(out, kind+"-"+end+".tar.zst"))
			})
		}
	}
}

func run(t *testing.T, dir string, command ...string) {
	cmd := exec.Command(command[0], command[1:]...)
	cmd.Dir = dir
	out, err := cmd.CombinedOutput()
	require.NoError(t, err, "%s", out)
}

// writer fills a running server, and records what it has stored.
type writer struct {
	api
	record
}

func writeWithServer(t *testing.T, binary, dir string, nodes int, kill bool) {
	w := &writer{record: record{Open: map[string]map[string]object{}, Owed: map[string][]string{}}}
	target, authority := startRemote(t, binary)
	targetHost, targetPort, _ := net.SplitHostPort(target.API)
	c := must(testcluster.New(testcluster.Config{
		Binary: binary, Dir: dir, Nodes: nodes,
		Env: slices.Concat(environ, []string{
			"NARAD_REMOTES_ALLOW_ADDRESSES=" + targetHost, "NARAD_REMOTES_ALLOWED_PORTS=" + targetPort,
		}),
	}))
	defer c.Close()
	first := c.Nodes[0]
	w.api = api{t: t, http: http.DefaultClient, native: first.API, sqs: freeAddress()}
	first.Env = []string{"NARAD_SQS_ADDR=" + w.sqs, fmt.Sprint("NARAD_SQS_REPLICAS=", nodes)}
	if !kill { // these archives have their metadata in a snapshot, and the others in the Raft log
		for _, n := range c.Nodes {
			n.Env = append(n.Env, "NARAD_CLUSTER_RAFT_SNAPSHOT_THRESHOLD=4",
				"NARAD_CLUSTER_RAFT_SNAPSHOT_INTERVAL=50ms", "NARAD_CLUSTER_RAFT_TRAILING_LOGS=4")
		}
	}
	require.NoError(t, testcluster.StartAll(c.Nodes...))
	if nodes > 1 {
		for _, n := range c.Nodes {
			w.Peers = append(w.Peers, n.ID+"@"+n.Peer)
		}
		await(t, testcluster.Timeout, func() error { // it needs every node to have joined
			_, err := w.send(exchange{User: admin, Request: "POST /v1/topics", Body: object{"name": "empty", "replicas": 3}})
			return err
		})
	}

	w.addUsers()
	w.addTopics()
	w.addFamily(target, authority)
	w.addQueues()
	w.addSchedules()
	w.addWithoutWorkers()
	w.addFanoutOnly()
	w.addEndings("endings", 1)
	if nodes > 1 {
		w.addEndings("replicated-endings", 3)
	}
	w.addDeclared()
	w.recordReadGrant()
	for i := range nodes {
		// With one partition each, they go to different nodes, and no message can be rerouted.
		w.create(fmt.Sprint("undispatched-", i), object{"tracked": true, "partitions": 1})
	}
	w.recordTopics()
	name, password, _ := strings.Cut(admin, ":")
	asAdmin := []string{binary, "-s", first.URL(), "-u", name, "-p", password}
	run(t, dir, append(asAdmin, "message", "export", exportedTopic, "-o", exportFile)...)
	run(t, dir, append(asAdmin, "backup", backupDir)...)

	end := (*testcluster.Node).Stop
	if kill {
		end = (*testcluster.Node).Kill
		time.Sleep(2 * time.Second) // a crash may undo the acks of the last second
	}
	// The last messages stay in the first node's WAL, because their owners are gone or because the
	// kill is sooner than their dispatch.
	for _, n := range c.Nodes[1:] {
		require.NoError(t, end(n))
	}
	for i := range nodes {
		w.produceUndispatched(fmt.Sprint("undispatched-", i))
	}
	require.NoError(t, end(first))
	w.Written, w.Key = time.Now(), w.key
	require.NoError(t, os.WriteFile(filepath.Join(dir, recordFile), must(json.MarshalIndent(w.record, "", " ")), 0o600))
}

func freeAddress() string {
	l := must(net.Listen("tcp", "127.0.0.1:0"))
	defer l.Close()
	return l.Addr().String()
}

const copierPassword = "the long password of the copier"

// startRemote starts the target of a remote child, and returns the PEM of its authority.
func startRemote(t *testing.T, binary string) (*testcluster.Node, string) {
	dir := t.TempDir()
	c := must(testcluster.New(testcluster.Config{Binary: binary, Dir: dir, Nodes: 1, Env: environ}))
	t.Cleanup(c.Close)
	n := c.Nodes[0]
	require.NoError(t, testcluster.StartAll(n))
	a := api{t: t, http: http.DefaultClient, native: n.API}
	a.do("POST /v1/topics", object{"name": "parent"})
	a.do("POST /v1/users", object{
		"username": "copier", "password": copierPassword,
		"grants": []object{{"action": "produce", "patterns": []string{"parent"}}},
	})
	require.NoError(t, n.Stop())

	authority := testcluster.NewAuthority()
	host, _, _ := net.SplitHostPort(n.API)
	require.NoError(t, authority.Write(dir, authority.Issue(time.Now().Add(time.Hour), host)))
	c.UseHTTPS(dir, authority.ClientConfig())
	require.NoError(t, testcluster.StartAll(n))
	return n, authority.PEM
}

// keep makes a request, and records its response without the given fields.
func (w *writer) keep(user, request string, body any, volatile ...string) any {
	e := exchange{User: user, Request: request, Body: body}
	response, err := w.send(e)
	require.NoError(w.t, err)
	e.Response = without(response, volatile)
	w.Exchanges = append(w.Exchanges, e)
	return response
}

// expect makes a request whose outcome must be as e says, and returns e for the record.
func (w *writer) expect(e exchange) exchange {
	require.NoError(w.t, json.Unmarshal(must(json.Marshal(e.Response)), &e.Response))
	await(w.t, testcluster.Timeout, func() error { return w.repeat(e) })
	return e
}

// without removes fields from a JSON value, at any depth.
func without(value any, names []string) any {
	switch v := value.(type) {
	case object:
		maps.DeleteFunc(v, func(name string, _ any) bool { return slices.Contains(names, name) })
		for _, field := range v {
			without(field, names)
		}
	case []any:
		for _, item := range v {
			without(item, names)
		}
	}
	return value
}

func (w *writer) addUsers() {
	key := w.do("POST /v1/users/admin/keys", nil)
	w.key = aws.Credentials{
		AccessKeyID: key["access_key_id"].(string), SecretAccessKey: key["secret_access_key"].(string),
	}
	var grants []object
	for _, action := range []string{"create", "produce", "consume", "purge"} {
		grants = append(grants, object{"action": action, "patterns": []string{"ann-*", action}})
	}
	w.do("POST /v1/users", object{"username": "ann", "password": "her first password", "grants": grants})
	w.do("POST /v1/users/ann/keys", nil)
	name, password, _ := strings.Cut(reader, ":")
	w.do("POST /v1/users", object{"username": name, "password": password, "grants": readerGrants})
	w.do("POST /v1/users", object{"username": "gone", "password": "a deleted password"})
	w.do("DELETE /v1/users/gone", nil)

	const ann = "ann:her first password"
	_, err := w.send(exchange{User: ann, Request: "POST /v1/topics", Body: object{"name": "ann-owns"}})
	require.NoError(w.t, err)
	rotation := object{"new_password": "her second password", "keep_old_password": true}
	w.do("PUT /v1/users/ann/password", rotation)
	w.keep("ann:her second password", "GET /v1/users/ann/keys", nil)
	w.keep(ann, "GET /v1/users/ann/keys", nil)
	w.keep(admin, "GET /v1/users", nil)
}

const reader = "reader:the password of the reader"

var readerGrants = []object{{"action": "read", "patterns": []string{exportedTopic}}}

// recordReadGrant records that the reader can look at one topic, and do no more than that.
func (w *writer) recordReadGrant() {
	const topic = "GET /v1/topics/" + exportedTopic
	for _, e := range []exchange{
		{User: admin, Request: "GET /v1/users/reader", Response: object{"grants": readerGrants}},
		{User: reader, Request: topic + "/messages"},
		{User: reader, Request: topic + "/consume", Refusal: http.StatusForbidden},
		{User: reader, Request: "GET /v1/topics/durable/messages", Refusal: http.StatusForbidden},
	} {
		w.Restorable = append(w.Restorable, w.expect(e))
	}
}

const (
	hourMs = 3_600_000
	day    = 24 * time.Hour
)

// create creates a topic. A plain one keeps its messages for ever, unless settings say otherwise.
func (w *writer) create(name string, settings object) object {
	spec := object{"name": name, "visibility_timeout_ms": hourMs}
	if settings["tracked"] == nil {
		spec["retention_ms"] = 0
	}
	maps.Copy(spec, settings)
	w.Open[name] = map[string]object{}
	return w.do("POST /v1/topics", spec)
}

// addTopics creates each kind of topic, with a message in each state that it allows.
func (w *writer) addTopics() {
	schema := object{"type": "object", "required": []string{"job"}}
	kinds := map[string]object{
		"plain":        {"max_in_flight_per_partition": 50, "max_acked_ahead_per_partition": 60},
		"plain-week":   {"retention_ms": 7 * 24 * hourMs},
		"delete-acked": {"delete_acked": true},
		"schema":       {"schema": schema},
		"paused":       {"tracked": true},
		"purged":       {"tracked": true},
		"durable":      {"tracked": true, "durable_leases": true, "delete_acked": true},
		"ordered":      {"tracked": true, "ordered": true},
		exportedTopic: {
			"tracked": true, "backoff_ms": []int{1000, hourMs}, "dedup_window_ms": 24 * hourMs, "dedup_records": 500,
			"max_deliveries": 5, "dead_letter_topic": "tracked-dead",
		},
		"limited": {
			"tracked": true, "concurrency": 20, "rate": "1000/s", "burst_ms": 500,
			"fair": true, "key_concurrency": 10, "key_rate": "500/s", "weights": object{"key": 3},
		},
		"sized": {"tracked": true, "max_size_bytes": 1 << 30},
	}
	if w.Peers != nil {
		kinds["replicated-plain"] = object{"replicas": 3}
		kinds["replicated-ordered"] = object{"tracked": true, "replicas": 3, "ordered": true}
		kinds["replicated"] = object{
			"tracked": true, "replicas": 3, "max_deliveries": 5, "dead_letter_topic": "replicated-dead",
		}
	}
	w.Expiring = append(w.Expiring, "plain-week")

	for _, name := range slices.Sorted(maps.Keys(kinds)) {
		if dead, found := kinds[name]["dead_letter_topic"].(string); found {
			w.create(dead, object{"tracked": true, "replicas": kinds[name]["replicas"]})
		}
		topic := w.create(name, kinds[name])
		if name == "purged" {
			w.produce(name, "purged", "")
			w.do("POST /v1/topics/purged/purge", nil)
			clear(w.Open[name])
		}
		w.fill(name, topic)
	}
	w.do("POST /v1/topics/paused/pause", nil)
	w.do("PATCH /v1/topics/schema", object{"schema": object{"type": "object"}, "partitions": 4})
	w.create("deleted", nil)
	w.do("DELETE /v1/topics/deleted", nil)
	delete(w.Open, "deleted")
}

func payloadOf(job string) string { return `{"job":"` + job + `"}` }

// produce stores a job, and records it as ready.
func (w *writer) produce(topic, job, query string) {
	w.do("POST /v1/topics/"+topic+"/produce?"+query, json.RawMessage(payloadOf(job)))
	w.Open[topic][payloadOf(job)] = object{"state": "ready"}
}

// lease produces a job and leases it. It returns the request that acks it.
func (w *writer) lease(topic, job, query string) string {
	w.produce(topic, job, query)
	return w.consume(topic, job)
}

// consume leases a job, which must be the topic's next. It returns the request that acks it.
func (w *writer) consume(topic, job string) string {
	m := w.do("GET /v1/topics/"+topic+"/consume?wait=10s", nil)
	require.Equal(w.t, object{"job": job}, m["payload"])
	return "POST /v1/topics/" + topic + "/ack?receipt_handle=" + url.QueryEscape(m["receipt_handle"].(string))
}

// fill brings one message into each state.
func (w *writer) fill(name string, topic object) {
	tracked, ordered := topic["tracked"] == true, topic["ordered"] == true
	open := w.Open[name]
	lease := func(job string) string {
		query := "key=key" // one partition, so that an ack can be ahead of a lease
		if ordered {
			query = "key=" + job
		}
		if tracked {
			query += "&id=" + job
		}
		return w.lease(name, job, query)
	}

	w.do(lease("acked"), nil)
	if ack := lease("leased"); topic["durable_leases"] == true {
		open[payloadOf("leased")] = object{"state": "leased"}
		w.keep(admin, ack+"&extend=true", nil)
	} else {
		open[payloadOf("leased")] = object{} // the lease may end with the process
	}
	w.do(lease("acked-ahead"), nil)
	delete(open, payloadOf("acked"))
	delete(open, payloadOf("acked-ahead"))
	if tracked {
		w.do(lease("retrying")+"&extend=0&delay=24h&error=timeout", nil)
		open[payloadOf("retrying")] = object{"state": "retrying", "failures": 1, "due": time.Now().Add(day)}
	}
	if dead, found := topic["dead_letter_topic"].(string); found {
		w.do(lease("dead")+"&extend=0&dead=true&error=invalid", nil)
		delete(open, payloadOf("dead"))
		w.Open[dead][payloadOf("dead")] = object{"state": "ready"}
	}
	if ordered {
		w.produce(name, "blocked", "key=retrying")
		open[payloadOf("blocked")] = object{"state": "blocked"}
	} else if tracked {
		w.produce(name, "delayed", "delay=24h")
		open[payloadOf("delayed")] = object{"state": "delayed", "due": time.Now().Add(day)}
	}
	for i := range 4 {
		w.produce(name, fmt.Sprint("waiting-", i), fmt.Sprint("key=", i))
	}
	if name == exportedTopic {
		w.do("POST /v1/topics/"+name+"/produce/batch", object{"messages": []object{{
			"payload": object{"job": "binary-key"}, "key": "AP8=", "key_encoding": "base64", "headers": object{"trace": "abc"},
		}}})
		open[payloadOf("binary-key")] = object{"state": "ready"}
		// A repeat of a finished job must not be delivered.
		w.Exchanges = append(w.Exchanges, exchange{
			User: admin, Request: "POST /v1/topics/" + name + "/produce?key=key&id=acked", Body: "repeat",
		})
	}
}

// addFamily creates a parent with a child of each kind. Only one of them has caught up.
func (w *writer) addFamily(target *testcluster.Node, authority string) {
	w.create("parent", nil)
	w.create("child", object{"parent": "parent"})
	w.create("child-delayed", object{"parent": "parent", "fanout_delay_ms": 24 * hourMs})
	w.create("child-paused", nil)
	w.do("POST /v1/topics/parent/children", object{"child": "child-paused"})
	w.do("POST /v1/topics/parent/children/child-paused/pause", object{"reason": "maintenance"})
	w.do("POST /v1/remotes", object{
		"name": "offsite", "url": target.URL(), "username": "copier", "password": copierPassword, "ca_pem": authority,
	})
	await(w.t, testcluster.Timeout, func() error {
		link := object{"child": "child-remote", "remote": "offsite"}
		_, err := w.send(exchange{User: admin, Request: "POST /v1/topics/parent/children", Body: link})
		return err
	})
	require.NoError(w.t, target.Kill())

	for i := range 4 {
		w.produce("parent", fmt.Sprint("copied-", i), fmt.Sprint("key=", i))
	}
	w.Open["child"] = w.Open["parent"]
	w.Owed["child-delayed"] = slices.Sorted(maps.Keys(w.Open["parent"]))
	w.Owed["child-paused"] = w.Owed["child-delayed"]
	w.keep(admin, "GET /v1/remotes/offsite?nodes=false", nil)
}

// addSchedules creates a topic whose schedule has yet to run, one whose schedule has run once, and
// one that has skipped an occurrence because a manual run was open. None is due again for months.
func (w *writer) addSchedules() {
	yearly := func(at time.Time) string {
		return fmt.Sprintf("%d %d %d %d *", at.Minute(), at.Hour(), at.Day(), at.Month())
	}
	w.create("scheduled", object{
		"tracked": true, "schedule": yearly(time.Now().Add(100 * day)), "time_zone": "Europe/Berlin",
		"schedule_payload": payloadOf("not yet"),
	})
	due := time.Now().UTC().Add(10 * time.Second).Truncate(time.Minute).Add(time.Minute)
	w.create("scheduled-ran", object{
		"tracked": true, "schedule": yearly(due), "schedule_payload": payloadOf("ran"),
	})
	w.Open["scheduled-ran"][payloadOf("ran")] = object{"state": "ready"}
	w.create("scheduled-skips", object{
		"tracked": true, "schedule": yearly(due), "schedule_payload": payloadOf("manual"), "overlap": "skip",
	})
	const runManually = "POST /v1/topics/scheduled-skips/schedule/run"
	manual := w.do(runManually, nil)
	w.Open["scheduled-skips"][payloadOf("manual")] = object{"state": "ready"}

	await(w.t, 2*time.Minute, func() error {
		if w.do("GET /v1/topics/scheduled-ran", nil)["last_run"] == nil {
			return errors.New("the schedule has not run")
		}
		return nil
	})
	const describe = "GET /v1/topics/scheduled-skips"
	skips := object{"overlap": "skip", "skipped_runs": 1, "last_skipped_run": due}
	w.Restorable = append(w.Restorable,
		w.expect(exchange{User: admin, Request: describe, Response: skips}),
		w.expect(exchange{User: admin, Request: runManually, Refusal: http.StatusConflict}))
	w.Exchanges = append(w.Exchanges, w.expect(exchange{
		User: admin, Request: describe, Response: object{"manual_run": manual["scheduled_for"]},
	}))
}

// addWithoutWorkers creates tracked topics that have never had a consume, beside relatives that
// have. They must keep their jobs, although some builds have marked them as holding only copies.
func (w *writer) addWithoutWorkers() {
	tracked := func() object { return object{"tracked": true} }
	childOf := func(parent string) object { return object{"tracked": true, "parent": parent} }
	w.create("unworked-parent", tracked())
	w.create("worked-child", childOf("unworked-parent"))
	w.create("worked-parent", tracked())
	w.create("unworked-child", childOf("worked-parent"))
	w.create("unworked-restored", object{"tracked": true, "backup_ms": time.Now().UnixMilli()})
	w.do("GET /v1/topics/worked-child/consume", nil)
	w.do("GET /v1/topics/worked-parent/consume", nil)

	for i := range 4 {
		for _, topic := range []string{"unworked-parent", "worked-parent", "unworked-restored"} {
			w.produce(topic, fmt.Sprint("waiting-", i), fmt.Sprint("key=", i))
		}
	}
	w.Open["worked-child"] = w.Open["unworked-parent"]
	w.Open["unworked-child"] = w.Open["worked-parent"]
}

// addFanoutOnly creates three fanout-only parents: one has handed its jobs on, one keeps them for a
// delay child, and one keeps them because it has no child.
func (w *writer) addFanoutOnly() {
	const handed, owing, childless = "fanout-handed", "fanout-owing", "fanout-childless"
	for _, parent := range []string{handed, owing, childless} {
		w.create(parent, object{"tracked": true, "fanout_only": true})
		w.Restorable = append(w.Restorable, w.expect(exchange{
			User: admin, Request: "GET /v1/topics/" + parent + "/consume", Refusal: http.StatusConflict,
		}))
	}
	w.create(handed+"-child", object{"tracked": true, "parent": handed})
	w.create(owing+"-child", object{"tracked": true, "parent": owing, "fanout_delay_ms": 24 * hourMs})
	for i := range 4 {
		for _, parent := range []string{handed, owing, childless} {
			job := fmt.Sprint("copied-", i)
			w.produce(parent, job, fmt.Sprintf("key=%d&id=%s", i, job))
		}
	}

	w.Open[handed+"-child"], w.Open[handed] = w.Open[handed], map[string]object{}
	w.Owed[owing+"-child"] = slices.Sorted(maps.Keys(w.Open[owing]))
	delete(w.Open, owing) // its jobs leave it when they are due, and a backup has them in the child
	for i := range 4 {
		w.recordFate(handed, fmt.Sprint("copied-", i), "finished")
		w.recordFate(owing, fmt.Sprint("copied-", i), "waiting")
	}
}

// addEndings creates a topic with a job that has ended in each way. None has an open message, so
// only the partition's record of endings tells them apart.
func (w *writer) addEndings(topic string, replicas int) {
	dead := topic + "-dead"
	w.create(dead, object{"tracked": true, "replicas": replicas})
	w.create(topic, object{"tracked": true, "replicas": replicas, "max_deliveries": 5, "dead_letter_topic": dead})

	w.do(w.lease(topic, "finished", "key=key&id=finished"), nil)
	w.do(w.lease(topic, "dead", "key=key&id=dead")+"&extend=0&dead=true&error=invalid", nil)
	w.do(w.consume(dead, "dead"), nil)
	w.produce(topic, "deleted", "key=key&id=deleted")
	w.do("POST /v1/topics/"+topic+"/jobs/cancel?id=deleted", nil)
	clear(w.Open[topic])
	for _, state := range []string{"finished", "dead", "deleted"} {
		w.recordFate(topic, state, state)
	}
}

// recordFate records what a search says of the job with an ID.
func (w *writer) recordFate(topic, id, state string) {
	w.Exchanges = append(w.Exchanges, w.expect(exchange{
		User: admin, Request: "GET /v1/topics/" + topic + "/jobs?id=" + id,
		Response: object{"jobs": []object{{"state": state}}, "gaps": []string{}},
	}))
}

// addDeclared creates a topic with one setting from a topic file and one by hand. A later version
// of that file undoes only the first, and another file neither.
func (w *writer) addDeclared() {
	const path = "/etc/narad/topics.yaml"
	w.do("POST /v1/apply", object{"path": path, "file": "topics: {declared: {max-in-flight: 9}}"})
	w.do("PATCH /v1/topics/declared", object{"dedup_records": 500})
	w.Open["declared"] = map[string]object{}

	plan := func(path string, want object) exchange {
		return w.expect(exchange{
			User: admin, Request: "POST /v1/apply",
			Body:     object{"path": path, "file": "topics: {declared: }", "dry_run": true},
			Response: object{"topics": []object{want}},
		})
	}
	w.Restorable = append(w.Restorable,
		plan(path, object{"action": "change", "settings": []object{{"name": "max-in-flight"}}}),
		plan("/etc/narad/other.yaml", object{"action": "none"}))
}

// addQueues creates a standard and a FIFO queue, each with a dead-letter queue.
func (w *writer) addQueues() {
	for _, suffix := range []string{"", ".fifo"} {
		queue, dead, fifo := "queue"+suffix, "queue-dead"+suffix, suffix != ""
		attributes := object{"VisibilityTimeout": "3600", "ReceiveMessageWaitTimeSeconds": "10"}
		if fifo {
			attributes["FifoQueue"] = "true"
		}
		w.do("CreateQueue", object{"QueueName": dead, "Attributes": attributes})
		attributes["RedrivePolicy"] = `{"deadLetterTargetArn":"arn:aws:sqs:us-east-1:000000000000:` + dead + `","maxReceiveCount":1}`
		w.do("CreateQueue", object{"QueueName": queue, "Attributes": attributes, "tags": object{"team": "billing"}})
		w.Expiring = append(w.Expiring, queue, dead)

		sending := func(job string) object {
			m := object{"QueueUrl": queue, "MessageBody": job, "MessageAttributes": object{
				"size": object{"DataType": "Number", "StringValue": "12"},
				"blob": object{"DataType": "Binary", "BinaryValue": "AP8="},
			}}
			if fifo {
				m["MessageGroupId"], m["MessageDeduplicationId"] = job, job
			}
			return m
		}
		receive := func(job string) object {
			w.do("SendMessage", sending(job))
			m := w.do("ReceiveMessage", object{"QueueUrl": queue})["Messages"].([]any)[0].(object)
			require.Equal(w.t, job, m["Body"])
			return object{"QueueUrl": queue, "ReceiptHandle": m["ReceiptHandle"]}
		}
		leased := receive("leased")
		leased["VisibilityTimeout"] = 3600
		w.keep("", "ChangeMessageVisibility", leased)
		w.do("DeleteMessage", receive("deleted"))
		failed := receive("dead")
		failed["VisibilityTimeout"] = 0
		w.do("ChangeMessageVisibility", failed)
		w.Open[dead] = map[string]object{"dead": {"state": "ready"}}
		w.Open[queue] = map[string]object{"leased": {"state": "leased"}, "waiting": {"state": "ready"}}
		if fifo {
			w.keep("", "SendMessage", sending("waiting")) // a repeat gets the same response
		} else {
			w.do("SendMessage", sending("waiting"))
			w.do("SendMessage", object{"QueueUrl": queue, "MessageBody": "delayed", "DelaySeconds": 900})
			w.Open[queue]["delayed"] = object{"state": "delayed", "due": time.Now().Add(900 * time.Second)}
		}
		w.keep("", "ListQueueTags", object{"QueueUrl": queue})
		w.keep("", "GetQueueAttributes", object{"QueueUrl": queue, "AttributeNames": []string{"All"}},
			"ApproximateNumberOfMessages", "ApproximateNumberOfMessagesNotVisible", "ApproximateNumberOfMessagesDelayed")
	}
}

// recordTopics records every topic's settings, and every message that it stores.
func (w *writer) recordTopics() {
	for _, item := range w.keep(admin, "GET /v1/topics?limit=1000", nil).(object)["topics"].([]any) {
		topic := item.(object)
		if topic["remote"] != nil {
			continue
		}
		name := topic["name"].(string)
		w.keep(admin, "GET /v1/topics/"+name+"/schema", nil)
		if topic["schedule"] != nil {
			described := w.do("GET /v1/topics/"+name, nil)
			w.Exchanges = append(w.Exchanges, exchange{
				User: admin, Request: "GET /v1/topics/" + name,
				Response: object{"last_run": described["last_run"], "next_run": described["next_run"]},
			})
		}
		await(w.t, testcluster.Timeout, func() error { return w.recordMessages(name, topic) })
	}
}

// recordMessages records a replay of each message of a topic, unless an open one has yet to arrive.
func (w *writer) recordMessages(name string, topic object) error {
	var replays []exchange
	missing := maps.Clone(w.Open[name])
	for _, item := range w.do("GET /v1/topics/"+name, nil)["partition_stats"].([]any) {
		p := item.(object)
		for offset := range int(p["high_watermark"].(float64)) {
			e := exchange{User: admin}
			e.Request = fmt.Sprintf("GET /v1/topics/%s/consume?partition=%v&offset=%d", name, p["index"], offset)
			response, err := w.send(e)
			if err != nil {
				continue // it was removed, or else it remains missing
			}
			text := string(must(json.Marshal(response.(object)["payload"])))
			before := len(missing)
			delete(missing, text)
			delete(missing, strings.Trim(text, `"`))
			if len(missing) < before || topic["delete_acked"] != true {
				e.Response = response
				replays = append(replays, e)
			}
		}
	}
	if len(missing) > 0 {
		return fmt.Errorf("%s lacks %v", name, missing)
	}
	w.Exchanges = append(w.Exchanges, replays...)
	return nil
}

func (w *writer) produceUndispatched(topic string) {
	var messages []object
	for i := range 20 {
		job := fmt.Sprint("undispatched-", i)
		messages = append(messages, object{"payload": object{"job": job}})
		w.Open[topic][payloadOf(job)] = object{"state": "ready"}
	}
	w.do("POST /v1/topics/"+topic+"/produce/batch", object{"messages": messages})
}
