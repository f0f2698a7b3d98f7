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
	run(t, *source, "go", "build", "-o", bin, "./cmd/narad", "./cmd/library")

	for _, end := range []string{"stopped", "killed"} {
		for kind, nodes := range map[string]int{"library": 0, "node": 1, "cluster": 3} {
			t.Run(kind+"-"+end, func(t *testing.T) {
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

func run(t *testing.T, dir string, command ...string) string {
	cmd := exec.Command(command[0], command[1:]...)
	cmd.Dir = dir
	out, err := cmd.CombinedOutput()
	require.NoError(t, err, "%s", out)
	return string(out)
}

// writer fills a running server, and records what it has stored.
type writer struct {
	api
	record
	help string // of the build's commands, which shows the features that it has
}

func writeWithServer(t *testing.T, binary, dir string, nodes int, kill bool) {
	w := &writer{record: record{Open: map[string]map[string]object{}, Owed: map[string][]string{}}}
	w.help = run(t, dir, binary, "topic", "add", "--help") + run(t, dir, binary, "--help")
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
	if strings.Contains(w.help, "--schedule") {
		w.addSchedules()
		w.addWithoutWorkers()
	}
	for i := range nodes {
		// With one partition each, they go to different nodes, and no message can be rerouted.
		settings := object{"tracked": true, "partitions": 1}
		if !strings.Contains(w.help, "--concurrency") { // such a build needs three
			settings["partitions"] = 3
		}
		w.create(fmt.Sprint("undispatched-", i), settings)
	}
	w.recordTopics()
	name, password, _ := strings.Cut(admin, ":")
	asAdmin := []string{binary, "-s", first.URL(), "-u", name, "-p", password}
	if strings.Contains(w.help, "\n  message ") && strings.Contains(run(t, dir, binary, "message", "--help"), "export") {
		run(t, dir, append(asAdmin, "message", "export", exportedTopic, "-o", exportFile)...)
	}
	if strings.Contains(w.help, "\n  backup ") {
		run(t, dir, append(asAdmin, "backup", backupDir)...)
	}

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
	w.do("POST /v1/users", object{"username": "gone", "password": "a deleted password"})
	w.do("DELETE /v1/users/gone", nil)

	const ann = "ann:her first password"
	_, err := w.send(exchange{User: ann, Request: "POST /v1/topics", Body: object{"name": "ann-owns"}})
	require.NoError(w.t, err)
	rotation := object{"new_password": "her second password", "keep_old_password": true}
	if _, err := w.send(exchange{User: admin, Request: "PUT /v1/users/ann/password", Body: rotation}); err == nil {
		w.keep("ann:her second password", "GET /v1/users/ann/keys", nil)
	}
	w.keep(ann, "GET /v1/users/ann/keys", nil)
	w.keep(admin, "GET /v1/users", nil)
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
	}
	if strings.Contains(w.help, "--key-rate") {
		kinds["limited"] = object{
			"tracked": true, "concurrency": 20, "rate": "1000/s", "burst_ms": 500,
			"fair": true, "key_concurrency": 10, "key_rate": "500/s", "weights": object{"key": 3},
		}
	}
	if strings.Contains(w.help, "--max-size") {
		kinds["sized"] = object{"tracked": true, "max_size_bytes": 1 << 30}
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

// fill brings one message into each state.
func (w *writer) fill(name string, topic object) {
	tracked, ordered := topic["tracked"] == true, topic["ordered"] == true
	open := w.Open[name]
	// lease produces a job and leases it. It returns the request that acks it.
	lease := func(job string) string {
		query := "key=key" // one partition, so that an ack can be ahead of a lease
		if ordered {
			query = "key=" + job
		}
		if tracked {
			query += "&id=" + job
		}
		w.produce(name, job, query)
		m := w.do("GET /v1/topics/"+name+"/consume?wait=10s", nil)
		require.Equal(w.t, object{"job": job}, m["payload"])
		return "POST /v1/topics/" + name + "/ack?receipt_handle=" + url.QueryEscape(m["receipt_handle"].(string))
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

// addSchedules creates a topic whose schedule has yet to run, and one whose schedule has run once.
// Neither is due again for months.
func (w *writer) addSchedules() {
	yearly := func(at time.Time) string {
		return fmt.Sprintf("%d %d %d %d *", at.Minute(), at.Hour(), at.Day(), at.Month())
	}
	w.create("scheduled", object{
		"tracked": true, "schedule": yearly(time.Now().Add(100 * day)), "time_zone": "Europe/Berlin",
		"schedule_payload": payloadOf("not yet"),
	})
	due := time.Now().UTC().Add(5 * time.Second).Truncate(time.Minute).Add(time.Minute)
	w.create("scheduled-ran", object{
		"tracked": true, "schedule": yearly(due), "schedule_payload": payloadOf("ran"),
	})
	w.Open["scheduled-ran"][payloadOf("ran")] = object{"state": "ready"}
	await(w.t, 2*time.Minute, func() error {
		if w.do("GET /v1/topics/scheduled-ran", nil)["last_run"] == nil {
			return errors.New("the schedule has not run")
		}
		return nil
	})
}

// addWithoutWorkers creates tracked topics that have never had a consume, beside relatives that
// have. 071e1f0d marks them in its metadata as holding only copies, which later builds must ignore.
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
