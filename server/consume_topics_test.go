package server

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/server/broker"
)

type topicsReply struct {
	Messages []struct {
		Topic  string
		Handle string `json:"receipt_handle"`
	}
	Topics []struct {
		Topic        string
		VisibilityMs int `json:"visibility_ms"`
		Failure      struct{ Status int }
	}
	Results []struct{ Status int } // of an ack
}

func topicsReplyOf(t *testing.T, r reply) (got topicsReply) {
	require.Equal(t, 200, r.status, r.body)
	require.NoError(t, json.Unmarshal([]byte(r.body), &got))
	return got
}

// API-19
func TestEachTopicOfAConsumeNeedsItsGrant(t *testing.T) {
	overEachTransport(t, func(t *testing.T, o settings) {
		s := newSecured(t, o, userGrants{"ann": grant("consume", "a*")})
		for _, topic := range []string{"a", "b"} {
			require.Equal(t, 201, s.by("root", "POST", "/v1/topics", `{"name":"`+topic+`"}`).status)
			require.Equal(t, 202, s.by("root", "POST", "/v1/topics/"+topic+"/produce", "1").status)
		}
		foreign := topicsReplyOf(t, s.by("root", "POST", topicsPath+"?wait=10s", `{"topics":[{"topic":"b"}]}`))
		require.Equal(t, 202, s.by("root", "POST", "/v1/topics/b/produce", "2").status)

		got := topicsReplyOf(t, s.by("ann", "POST", topicsPath+"?wait=10s&max=10&describe=true",
			`{"topics":[{"topic":"b"},{"topic":"b-none"},{"topic":"a-none"},{"topic":"a"}]}`))
		require.Len(t, got.Messages, 1)
		require.Equal(t, "a", got.Messages[0].Topic)
		require.Equal(t, "[{b 0 {403}} {b-none 0 {403}} {a-none 0 {404}} {a 30000 {0}}]", fmt.Sprint(got.Topics))

		acked := topicsReplyOf(t, s.by("ann", "POST", acksPath, `{"acks":[
			{"topic":"b","receipt_handle":"`+foreign.Messages[0].Handle+`"},
			{"topic":"a","receipt_handle":"`+got.Messages[0].Handle+`"}]}`))
		require.Equal(t, "[{403} {204}]", fmt.Sprint(acked.Results))
	})
}

// API-19
func TestMalformedConsumeOfSeveralTopics(t *testing.T) {
	overEachTransport(t, func(t *testing.T, o settings) {
		s := newSecured(t, o, nil)
		tooMany := strings.Repeat(`{"topic":"a"},`, broker.MaxReceiveTopics)
		for body, want := range map[string]string{
			``:                                      "must be JSON of the form",
			`{"topics":["a"]}`:                      "must be JSON of the form",
			`{"topics":[{}]}`:                       "name of a topic",
			`{"topics":[{"topic":"a","weight":0}]}`: "weight must be",
			`{"topics":[{"topic":"a","max":101}]}`:  "max must be",
			`{"topics":[{"topic":"a"},{"topic":"a"}]}`: "listed twice",
			`{"topics":[` + tooMany + `{}]}`:           "more than 256",
			`{"acks":[]}`:                              "acks",
		} {
			r := s.by("root", "POST", topicsPath, body)
			require.Equal(t, 400, r.status, body)
			require.Contains(t, r.body, want)
		}
	})
}

// API-19
func TestMalformedAckOfSeveralTopics(t *testing.T) {
	overEachTransport(t, func(t *testing.T, o settings) {
		s := newSecured(t, o, nil)
		tooMany := strings.Repeat(`{"topic":"a"},`, maxAcks)
		for body, want := range map[string]string{
			`{"acks":["0:0:1"]}`:                    "must be JSON of the form",
			`{"acks":[{"receipt_handle":"0:0:1"}]}`: "name of a topic",
			`{"acks":[` + tooMany + `{}]}`:          "more than 100",
			`{"nacks":[]}`:                          "nacks",
		} {
			r := s.by("root", "POST", acksPath, body)
			require.Equal(t, 400, r.status, body)
			require.Contains(t, r.body, want)
		}
		require.Equal(t, 400, s.by("root", "POST", acksPath+"?extend=0", `{}`).status, "it would ack")
	})
}
