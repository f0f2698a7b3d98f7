package main

import (
	"bytes"
	"compress/gzip"
	"context"
	"encoding/base64"
	"fmt"
	"io"
	"net"
	"runtime"
	"strings"
	"sync"
	"time"
)

// attack is one way in which the user eve, who has all grants on the topics x*, or a stranger tries
// to take the server away from others.
type attack struct {
	name    string
	nodes   int // 0 means a single node
	clients int
	prepare func(ctx context.Context, eve *user) error // may be nil
	// strike runs over and over in each client, with a different id each time. Its failures are
	// the point, so it reports none.
	strike func(ctx context.Context, eve *user, id string)
}

var attacks = []attack{
	{
		name: "logins: made-up names", clients: 200,
		strike: func(ctx context.Context, eve *user, id string) {
			eve.do(ctx, "GET", "/v1/topics", "", "Authorization", basic("u"+id, "wrong"))
		},
	},
	{
		name: "logins: guessing", clients: 50,
		strike: func(ctx context.Context, eve *user, id string) {
			eve.do(ctx, "GET", "/v1/topics", "", "Authorization", basic("ann", id))
		},
	},
	{
		name: "connections: idle", clients: 600,
		strike: func(ctx context.Context, eve *user, _ string) {
			eve.stall(ctx, "GET /healthz HTTP/1.1\r\nHost: x\r\n\r\n")
		},
	},
	{
		name: "connections: reconnecting", clients: 600,
		strike: func(ctx context.Context, eve *user, _ string) {
			if c, err := eve.dial(ctx); err == nil {
				defer c.Close()
				defer context.AfterFunc(ctx, func() { c.Close() })()
				io.Copy(io.Discard, c) // until it is evicted
			}
		},
	},
	{
		name: "connections: long polls", clients: 600,
		strike: func(ctx context.Context, eve *user, _ string) {
			eve.stall(ctx, eve.head("GET /v1/topics/x/consume?wait=10s", 0))
		},
	},
	{
		name: "unfinished bodies", clients: 200,
		strike: func(ctx context.Context, eve *user, _ string) {
			eve.stall(ctx, eve.head("POST /v1/topics/x/produce/batch", 16<<20)+strings.Repeat(" ", 70_000))
		},
	},
	{
		name: "unread responses", clients: 150,
		prepare: func(ctx context.Context, eve *user) error {
			return eve.must(ctx, "POST", "/v1/topics/x/produce?partition=0", strings.Repeat("\xff", 1<<20))
		},
		strike: func(ctx context.Context, eve *user, _ string) {
			eve.stall(ctx, strings.Repeat(eve.head("GET /v1/topics/x/consume?partition=0&offset=0", 0), 8))
		},
	},
	{
		name: "large batch consumes", clients: 16,
		prepare: func(ctx context.Context, eve *user) error {
			err := eve.must(ctx, "POST", "/v1/topics", `{"name":"xb","visibility_timeout_ms":1}`)
			for i := 0; i < 32 && err == nil; i++ {
				err = eve.must(ctx, "POST", "/v1/topics/xb/produce", strings.Repeat("\xff", 1<<20))
			}
			return err
		},
		strike: func(ctx context.Context, eve *user, _ string) {
			eve.do(ctx, "GET", "/v1/topics/xb/consume?max=4&wait=1s", "")
		},
	},
	{
		name: "compressed batches", clients: 16,
		strike: func(ctx context.Context, eve *user, _ string) {
			eve.do(ctx, "POST", "/v1/topics/x/produce/batch", gzipBomb(), "Content-Encoding", "gzip")
		},
	},
	{
		name: "open files", clients: 1,
		strike: func(ctx context.Context, eve *user, id string) {
			messages := make([]string, 108)
			for p := range messages {
				messages[p] = fmt.Sprintf(`{"payload":1,"partition":%d}`, p)
			}
			if eve.must(ctx, "POST", "/v1/topics", `{"name":"x`+id+`","partitions":108}`) == nil {
				batch := `{"messages":[` + strings.Join(messages, ",") + `]}`
				eve.do(ctx, "POST", "/v1/topics/x"+id+"/produce/batch", batch)
			}
		},
	},
	schemaAttack("schema: uniqueItems", `{"items":{"$ref":"#"},"uniqueItems":true}`,
		strings.Repeat("[", 250)+numbers(2500)+strings.Repeat("]", 250)),
	schemaAttack("schema: enum", `{"enum":[`+numbers(20)+`]}`,
		"["+strings.Repeat("1e999,", 170_000)+"1]"),
	schemaAttack("schema: multipleOf", `{"items":{"multipleOf":7e-300}}`,
		"["+strings.Repeat("7e999,", 100_000)+"1]"),
	schemaAttack("schema: pattern", `{"pattern":"a{1,12}b"}`, `"`+strings.Repeat("a", 500_000)+`"`),
	{
		name: "schema: quota", clients: 2,
		strike: func(ctx context.Context, eve *user, id string) {
			schema := `{"enum":["` + strings.Repeat("x", 250_000) + `"]}`
			eve.do(ctx, "POST", "/v1/topics", `{"name":"x`+id+`","schema":`+schema+`}`)
		},
	},
	{
		name: "cluster: forwarded acks", nodes: 3, clients: 200,
		strike: func(ctx context.Context, eve *user, _ string) {
			handles := strings.Repeat(`"0:0:1","1:0:1","2:0:1",`, 33)
			eve.do(ctx, "POST", "/v1/topics/x/ack", `{"receipt_handles":[`+handles+`"0:0:1"]}`)
		},
	},
	{
		name: "cluster: tokens", nodes: 3, clients: 400,
		strike: func(ctx context.Context, eve *user, _ string) {
			eve.do(ctx, "GET", "/v1/topics/x/consume?wait=1s", "")
		},
	},
	{
		name: "cluster: children", nodes: 3, clients: 1,
		strike: func(ctx context.Context, eve *user, id string) {
			eve.do(ctx, "POST", "/v1/topics", `{"name":"x`+id+`","parent":"x"}`)
			eve.do(ctx, "POST", "/v1/topics/x/produce", "x")
		},
	},
}

// schemaAttack sends messages that are expensive to validate, and leaves before the response.
func schemaAttack(name, schema, message string) attack {
	return attack{
		name: name, clients: 16,
		prepare: func(ctx context.Context, eve *user) error {
			return eve.must(ctx, "POST", "/v1/topics", `{"name":"xs","schema":`+schema+`}`)
		},
		strike: func(ctx context.Context, eve *user, _ string) {
			ctx, cancel := context.WithTimeout(ctx, 1500*time.Millisecond)
			defer cancel()
			eve.do(ctx, "POST", "/v1/topics/xs/produce", message)
		},
	}
}

// numbers returns n distinct JSON numbers that are expensive as exact fractions.
func numbers(n int) string {
	all := make([]string, n)
	for i := range all {
		all[i] = fmt.Sprintf("%d1e%d", 1+i/700, 999-i%700)
	}
	return strings.Join(all, ",")
}

// gzipBomb returns a small body that decompresses to 16 MiB.
var gzipBomb = sync.OnceValue(func() string {
	var b bytes.Buffer
	w := gzip.NewWriter(&b)
	w.Write(bytes.Repeat([]byte{' '}, 16<<20))
	w.Close()
	return b.String()
})

// basic returns the value of an Authorization header.
func basic(name, password string) string {
	return "Basic " + base64.StdEncoding.EncodeToString([]byte(name+":"+password))
}

// head returns the head of a request that declares a body of this length.
func (u *user) head(line string, length int) string {
	head := line + " HTTP/1.1\r\nHost: x\r\nX-Narad-Client: x\r\nAuthorization: " + basic(u.name, password)
	if length > 0 {
		head += fmt.Sprint("\r\nContent-Length: ", length)
	}
	return head + "\r\n\r\n"
}

// dial connects from another address than the bystander's. Only Linux has one without setup.
func (u *user) dial(ctx context.Context) (net.Conn, error) {
	var d net.Dialer
	if runtime.GOOS == "linux" {
		d.LocalAddr = &net.TCPAddr{IP: net.IPv4(127, 0, 0, 2)}
	}
	return d.DialContext(ctx, "tcp", u.addr)
}

// stall sends bytes on a new connection, and then neither sends nor reads for five seconds.
func (u *user) stall(ctx context.Context, data string) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	if c, err := u.dial(ctx); err == nil {
		context.AfterFunc(ctx, func() { c.Close() })
		c.(*net.TCPConn).SetReadBuffer(4096)
		io.WriteString(c, data)
	}
	<-ctx.Done()
}
