package server

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/internal/frames"
)

func resultStatuses(t *testing.T, r reply) (each []int) {
	require.Equal(t, 200, r.status, r.body)
	var batch struct{ Results []struct{ Status int } }
	require.NoError(t, json.Unmarshal([]byte(r.body), &batch))
	for _, result := range batch.Results {
		each = append(each, result.Status)
	}
	return each
}

// API-18
func TestMixedResults(t *testing.T) {
	overEachTransport(t, func(t *testing.T, o settings) {
		s := newSecured(t, o, userGrants{"ann": grant("produce", "a*")})
		for _, fields := range []string{
			`"a"`, `"b"`, `"a-jobs","tracked":true`, `"a-ordered","ordered":true`,
			`"a-schema","schema":{"type":"string"}`,
		} {
			r := s.by("root", "POST", "/v1/topics", `{"name":`+fields+`}`)
			require.Equal(t, 201, r.status, r.body)
		}
		r := s.by("ann", "POST", mixedPath, `{"messages":[
			{"topic":"a","payload":1,"partition":99}, {"topic":"a","payload":2},
			{"topic":"b","payload":3}, {"topic":"b-none","payload":4}, {"topic":"a-none","payload":5},
			{"topic":"a-ordered","payload":6,"key":"k"}, {"topic":"a-schema","payload":7},
			{"topic":"a","payload":8,"id":"x"}, {"payload":9}, {"topic":"a"},
			{"topic":"a-jobs","payload":10,"id":"mine"}]}`)
		want := []int{400, 202, 403, 403, 412, 412, 412, 412, 400, 400, 202}
		require.Equal(t, want, resultStatuses(t, r))
		require.Contains(t, r.body, `"id":"mine"`)
		for topic, payload := range map[string]string{"a": "2", "a-jobs": "10"} {
			r := s.by("root", "GET", "/v1/topics/"+topic+"/consume?wait=10s", "")
			require.Contains(t, r.body, `"payload":`+payload)
		}
	})
}

func TestMixedFrames(t *testing.T) {
	s := newServed(t, settings{})
	s.topic(`"name":"a","tracked":true`)
	frame := func(fields string) string {
		return string(frames.Append(nil, func(b []byte) []byte { return append(b, fields...) }, []byte("1")))
	}
	send := func(body string) reply {
		return s.do("POST", mixedPath, []byte(body), "Content-Type: "+frames.ContentType)
	}
	valid := frame(`{"topic":"a","key":"k","headers":{"h":"v"}}`)
	require.Empty(t, resultStatuses(t, send("")))
	require.Equal(t, []int{400, 400, 202}, resultStatuses(t, send(frame("{")+frame("")+valid)))
	require.Contains(t, s.get("/v1/topics/a/consume?wait=10s").body, `{"h":"v"}`)
	require.Equal(t, 400, send(valid+"x").status)
	require.Equal(t, 400, send(strings.Repeat(valid, maxMixed+1)).status)

	s.disk.failSync.Store(true)
	require.Equal(t, []int{500, 400}, resultStatuses(t, send(valid+frame(""))))
	require.Equal(t, 500, send(valid+valid).status, "a failing node shows in the status")
}
