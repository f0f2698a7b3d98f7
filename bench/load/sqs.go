package load

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/valyala/fasthttp"

	"narad/bench/report"
)

// SQSOptions configure SQS.
type SQSOptions struct {
	CompareOptions
	Clients int           // each has one connection
	Queues  int           // number of idle queues; 0 skips that comparison
	Idle    time.Duration // how long an idle server is watched
	// Settle is the wait before that. A partition is not idle until a minute after its last ack,
	// when its consumer.offset has been written and synced.
	Settle time.Duration
}

const (
	sqsBatch   = 10 // the most that SQS allows
	sqsPayload = 256
)

// Figures of [SQS].
const (
	ServerCPU Figure = "server CPU µs per message"
	ClientCPU Figure = "client CPU µs per message"
	IdleCPU   Figure = "server CPU ms per second"
)

// SQS compares the SQS front with the native API, and a server that has many idle queues with one
// that has none.
func SQS(o SQSOptions) ([]report.Section, error) {
	flows, err := o.compare("The SQS front compared with the native API",
		[2]string{"native", "SQS"}, o.flowArm)
	flows.Notes = []string{
		"Each client sends ten messages of 256 bytes, then receives and deletes ten. The native " +
			"side uses a tracked topic, and the SQS side a queue, with as many partitions.",
		"Both sides use the same client code. Security is off, so no signature is made or verified.",
	}
	if err != nil || o.Queues == 0 {
		return []report.Section{flows}, err
	}
	idle, err := o.compare("Idle queues compared with none",
		[2]string{"none", report.Number(float64(o.Queues)) + " queues"}, o.idleArm)
	return []report.Section{flows, idle}, err
}

// serveSQS runs a new server while use runs. use also gets the address of its SQS listener.
func (o SQSOptions) serveSQS(use func(server *Server, sqsHost string) error) error {
	host, err := FreePort()
	if err != nil {
		return err
	}
	o.Args = append([]string{"--sqs-addr", host}, o.Args...)
	dir := filepath.Join(o.Dir, "sqs")
	err = o.serve(dir, func(server *Server) error { return use(server, host) })
	return errors.Join(err, os.RemoveAll(dir))
}

// flowRequest is an HTTP request without its host.
type flowRequest struct{ method, path, target, body string }

// dialect is how one API says the three steps of a flow. The steps differ in nothing but these
// texts, so both APIs cost the client about the same.
type dialect struct {
	send, ack flowRequest // ack lacks the handles and the end of its body
	receive   func(limit int) flowRequest
	handleKey []byte // precedes each handle in a response
	ackedKey  []byte // occurs once for each message in the response to an ack
	// ackEntry is the text before and after a handle in an ack. In the first, # is its index.
	ackEntry [2]string
}

func batchOf(entry string) string {
	entries := make([]string, sqsBatch)
	for i := range entries {
		entries[i] = strings.Replace(entry, "#", strconv.Itoa(i), 1)
	}
	return strings.Join(entries, ",")
}

var sqsText = `"` + strings.Repeat("x", sqsPayload) + `"`

func nativeDialect(topic string) dialect {
	path := "/v1/topics/" + topic
	return dialect{
		send: flowRequest{"POST", path + "/produce/batch", "",
			`{"messages":[` + batchOf(`{"payload":`+sqsText+`}`) + "]}"},
		receive: func(limit int) flowRequest {
			return flowRequest{"GET", path + "/consume?wait=1s&max=" + strconv.Itoa(limit), "", ""}
		},
		ack:       flowRequest{"POST", path + "/ack", "", `{"receipt_handles":[`},
		handleKey: []byte(`"receipt_handle":"`),
		ackedKey:  []byte(`"status":204`),
		ackEntry:  [2]string{`"`, `"`},
	}
}

func sqsRequest(action, body string) flowRequest {
	return flowRequest{"POST", "/", "AmazonSQS." + action, body}
}

func sqsDialect(queue string) dialect {
	begin := `{"QueueUrl":"http://narad/000000000000/` + queue + `",`
	return dialect{
		send: sqsRequest("SendMessageBatch",
			begin+`"Entries":[`+batchOf(`{"Id":"#","MessageBody":`+sqsText+`}`)+"]}"),
		receive: func(limit int) flowRequest {
			return sqsRequest("ReceiveMessage",
				begin+`"WaitTimeSeconds":1,"MaxNumberOfMessages":`+strconv.Itoa(limit)+"}")
		},
		ack:       sqsRequest("DeleteMessageBatch", begin+`"Entries":[`),
		handleKey: []byte(`"ReceiptHandle":"`),
		ackedKey:  []byte(`"Id":`),
		ackEntry:  [2]string{`{"Id":"#","ReceiptHandle":"`, `"}`},
	}
}

// flowClient is one connection. It is not safe for concurrent use.
type flowClient struct {
	http     fasthttp.HostClient
	request  fasthttp.Request
	response fasthttp.Response
}

func newFlowClient(host string) *flowClient {
	return &flowClient{http: fasthttp.HostClient{
		Addr: host, ReadTimeout: stuckLimit, MaxIdemponentCallAttempts: 1,
	}}
}

// do returns the response's body, which is valid until the next call. A failed entry of an SQS
// batch is an error.
func (c *flowClient) do(r flowRequest) ([]byte, error) {
	h := &c.request.Header
	h.SetMethod(r.method)
	c.request.SetRequestURI(r.path)
	h.SetHost(c.http.Addr)
	if r.target == "" {
		h.SetContentType("application/json")
		h.Set("X-Narad-Client", "narad-bench")
	} else {
		h.SetContentType("application/x-amz-json-1.0")
		h.Set("X-Amz-Target", r.target)
		h.Set("Authorization", "unchecked")
	}
	c.request.SetBodyString(r.body)
	if err := c.http.Do(&c.request, &c.response); err != nil {
		return nil, err
	}
	status, body := c.response.StatusCode(), c.response.Body()
	if status >= 300 || bytes.Contains(body, []byte(`"Failed"`)) {
		return nil, fmt.Errorf("load: %s%s: status %d: %.500s", r.path, r.target, status, body)
	}
	return body, nil
}

// flow sends a batch, and then receives and acks as many messages. So the queue is empty once all
// clients have finished, and a lost message leaves one of them waiting.
func (c *flowClient) flow(d *dialect) error {
	if _, err := c.do(d.send); err != nil {
		return err
	}
	for left, began := sqsBatch, time.Now(); left > 0; {
		if time.Since(began) > stuckLimit {
			return fmt.Errorf("load: %d messages were not delivered within %v", left, stuckLimit)
		}
		body, err := c.do(d.receive(left))
		if err != nil {
			return err
		}
		ack, n := d.ackFor(body)
		if n == 0 {
			continue
		}
		if body, err = c.do(ack); err != nil {
			return err
		}
		if bytes.Count(body, d.ackedKey) != n {
			return fmt.Errorf("load: an ack of %d messages got %.500s", n, body)
		}
		left -= n
	}
	return nil
}

// ackFor returns the request that acks the n messages of a response.
func (d *dialect) ackFor(response []byte) (ack flowRequest, n int) {
	before, after, numbered := strings.Cut(d.ackEntry[0], "#")
	body := append(make([]byte, 0, 2<<10), d.ack.body...)
	for ; ; n++ {
		_, rest, found := bytes.Cut(response, d.handleKey)
		if !found {
			break
		}
		var handle []byte
		handle, response, _ = bytes.Cut(rest, []byte(`"`))
		if n > 0 {
			body = append(body, ',')
		}
		body = append(body, before...)
		if numbered {
			body = append(strconv.AppendInt(body, int64(n), 10), after...)
		}
		body = append(append(body, handle...), d.ackEntry[1]...)
	}
	ack = d.ack
	ack.body = string(append(body, "]}"...))
	return ack, n
}

func (c *flowClient) createQueue(name string) error {
	_, err := c.do(sqsRequest("CreateQueue", `{"QueueName":"`+name+`"}`))
	return err
}

// flowArm measures the flow on a new server, through the native API (arm 0) or the SQS front.
func (o SQSOptions) flowArm(arm int, s *figures) error {
	const name, partitions = "flow", 3 // a queue has three
	return o.serveSQS(func(server *Server, sqsHost string) (err error) {
		host, d := server.Host, nativeDialect(name)
		if arm == 0 {
			err = server.createTopic(name, partitions, true)
		} else {
			host, d = sqsHost, sqsDialect(name)
			err = newFlowClient(host).createQueue(name)
		}
		if err != nil {
			return err
		}
		connections := make([]*flowClient, o.Clients)
		for i := range connections {
			connections[i] = newFlowClient(host)
		}
		if _, err := runFlows(connections, &d, o.Duration/4); err != nil { // to warm up
			return err
		}

		began, ownBefore := time.Now(), OwnCPU()
		serverBefore, _ := server.CPU()
		messages, err := runFlows(connections, &d, o.Duration)
		took := time.Since(began)
		serverAfter, _ := server.CPU()
		of := fmt.Sprintf("%d clients, batches of %d", o.Clients, sqsBatch)
		s.add(arm, Throughput, of, messages/took.Seconds())
		s.add(arm, ServerCPU, of, float64((serverAfter-serverBefore).Microseconds())/messages)
		s.add(arm, ClientCPU, of, float64((OwnCPU()-ownBefore).Microseconds())/messages)
		return err
	})
}

// runFlows repeats the flow on each connection for a while, and returns the number of messages.
func runFlows(connections []*flowClient, d *dialect, duration time.Duration) (float64, error) {
	var group clients
	var flows atomic.Int64
	until := time.Now().Add(duration)
	for _, c := range connections {
		group.Go(func() {
			for more := true; more; more = time.Now().Before(until) {
				if err := c.flow(d); err != nil {
					group.fail(err)
					return
				}
				flows.Add(1)
			}
		})
	}
	err := group.wait()
	return float64(flows.Load() * sqsBatch), err
}

// idleArm watches an idle server without queues (arm 0) or with many, before and after each has
// carried a batch.
func (o SQSOptions) idleArm(arm int, s *figures) error {
	return o.serveSQS(func(server *Server, sqsHost string) error {
		c := newFlowClient(sqsHost)
		for _, phase := range []struct {
			of      string
			used    bool
			prepare func(queue string) error
		}{
			{"never used", false, c.createQueue},
			{"after one batch each", true, func(queue string) error {
				return c.flow(new(sqsDialect(queue)))
			}},
		} {
			for i := range arm * o.Queues {
				if err := phase.prepare("idle-" + strconv.Itoa(i)); err != nil {
					return err
				}
			}
			for i := range arm * o.Queues {
				if err := server.awaitReclaimed("idle-" + strconv.Itoa(i)); err != nil {
					return err
				}
			}
			if arm > 0 && phase.used {
				time.Sleep(o.Settle)
			}
			time.Sleep(o.Idle / 2)
			began := time.Now()
			before, _ := server.CPU()
			time.Sleep(o.Idle)
			after, _ := server.CPU()
			s.add(arm, IdleCPU, phase.of, report.Milliseconds(after-before)/time.Since(began).Seconds())
			s.add(arm, Memory, phase.of, server.residentMB())
		}
		return nil
	})
}

// awaitReclaimed waits until a topic has deleted its acked messages. It is not idle before that.
func (s *Server) awaitReclaimed(topic string) error {
	for began := time.Now(); time.Since(began) < stuckLimit; time.Sleep(100 * time.Millisecond) {
		_, reply, err := s.call("GET", "/v1/topics/"+topic, nil)
		if err != nil || !bytes.Contains(reply, []byte(`"pinned_by"`)) {
			return err
		}
	}
	return fmt.Errorf("load: %s still stores acked messages after %v", topic, stuckLimit)
}
