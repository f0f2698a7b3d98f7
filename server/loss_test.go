package server

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/sim/simcluster"
)

func TestChildIsNotCutOffUnasked(t *testing.T) {
	requests := []struct {
		text   string
		status int
	}{{"POST /t/purge", 200}, {"DELETE /t", 204}, {"DELETE /t/children/c", 204}}
	for _, c := range []struct {
		name, child string
		prepare     string // a request
		ownerDown   bool
		want        string // in the 409, or "" for none
	}{
		{name: "caught up"},
		{name: "paused", prepare: "POST /t/children/c/pause", want: "child c lacks 3 of the messages (it is paused; resume it)"},
		{name: "delayed", child: `,"fanout_delay_ms":60000`, want: "child c lacks 3 of the messages (it is a delay child; wait"},
		{name: "owner down", ownerDown: true, want: "child c may lack messages"},
	} {
		for _, request := range requests {
			t.Run(c.name+" "+request.text, func(t *testing.T) {
				simcluster.Run(t, simcluster.Config{Nodes: 3}, func(cl *simcluster.Cluster) {
					at := cl.Leader()
					sendTo(t, at, "POST ", `{"name":"t"}`, 201)
					sendTo(t, at, "POST ", `{"name":"c","parent":"t"`+c.child+`}`, 201)
					if c.prepare != "" {
						sendTo(t, at, c.prepare, "", 200)
					}
					if c.ownerDown {
						cl.Others(at)[0].Kill()
					}
					for p := range int32(3) {
						at.Produce("t", p, "m")
					}
					if c.want == "" {
						sendTo(t, at, request.text, "", request.status)
						return
					}
					before, _ := at.Node.State().Topic("t")
					body := sendTo(t, at, request.text, "", 409)
					require.Contains(t, body, c.want)
					require.Contains(t, body, `"lag_messages"`)
					after, _ := at.Node.State().Topic("t")
					require.Equal(t, before.ID, after.ID)
					require.Equal(t, "t", at.Node.State().Parent("c"))
					sendTo(t, at, request.text+"?force=true", "", request.status)
				})
			})
		}
	}
}

func TestDetachIgnoresTheOtherChildren(t *testing.T) {
	simcluster.Run(t, simcluster.Config{Nodes: 3}, func(cl *simcluster.Cluster) {
		at := cl.Leader()
		sendTo(t, at, "POST ", `{"name":"t"}`, 201)
		sendTo(t, at, "POST ", `{"name":"now","parent":"t"}`, 201)
		sendTo(t, at, "POST ", `{"name":"later","parent":"t","fanout_delay_ms":60000}`, 201)
		at.Produce("t", 0, "m")
		sendTo(t, at, "DELETE /t/children/now", "", 204)
		sendTo(t, at, "DELETE /later", "", 204) // the messages that it lacks are its own
	})
}

// RET-11
func TestMessagesDoNotExpireSoonerUnasked(t *testing.T) {
	const hour, day = `"retention_ms":3600000`, `"retention_ms":86400000`
	for _, c := range []struct {
		name, topic, patch string
		refused            bool
	}{
		{"shorter", day, hour, true},
		{"shorter than forever", `"retention_ms":0`, hour, true},
		{"shorter, with other settings", day, hour + `,"max_size_bytes":10000000`, true},
		{"expiring", day + `,"expire":true`, hour, true},
		{"expire", hour + `,"tracked":true`, `"expire":true`, true},
		{"expire, with a longer retention", hour + `,"tracked":true`, day + `,"expire":true`, false},
		{"expire, already plain", hour, `"expire":true`, false},
		{"keeping its jobs", day + `,"tracked":true`, hour, false},
		{"no longer expiring", day + `,"expire":true`, hour + `,"expire":false`, false},
		{"becoming tracked", day, hour + `,"tracked":true`, false},
		{"still long enough", day, `"retention_ms":36000000`, false},
		{"forever", day, `"retention_ms":0`, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			simcluster.Run(t, simcluster.Config{Nodes: 1}, func(cl *simcluster.Cluster) {
				at := cl.Leader()
				sendTo(t, at, "POST ", fmt.Sprintf(`{"name":"t",%s}`, c.topic), 201)
				at.Produce("t", 0, "m")
				cl.Sleep(31 * time.Minute)
				request, patch := "PATCH /t", "{"+c.patch+"}"
				if c.refused {
					before, _ := at.Node.State().Topic("t")
					require.Contains(t, sendTo(t, at, request, patch, 409), "1 unacked messages")
					after, _ := at.Node.State().Topic("t")
					require.Equal(t, before, after)
					request += "?force=true"
				}
				sendTo(t, at, request, patch, 200)
			})
		})
	}
}

func TestExpireDoesNotDropALaterJobUnasked(t *testing.T) {
	simcluster.Run(t, simcluster.Config{Nodes: 3}, func(cl *simcluster.Cluster) {
		at := cl.Leader()
		sendTo(t, at, "POST ", `{"name":"t","tracked":true}`, 201)
		sendTo(t, at, "POST /t/produce?delay=720h", "next month", 202)
		require.Contains(t, sendTo(t, at, "PATCH /t", `{"expire":true}`, 409), "1 unacked messages")
	})
}
