package server

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"errors"
	"io"
	"maps"
	"runtime"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	jsonv2 "github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"
	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/internal/testutil/testsize"
)

var jsonTexts = []string{
	``, ` `, `null`, ` true `, `false`, `nul`, `truely`, `0`, `-0`, `-`, `01`, `1.`, `1.5`, `.5`, `1e3`, `1E+3`, `1e`, `1e-`, `-1.25e-7x`,
	`""`, `"a`, `"\u12aF"`, `"\u12g4"`, `"\u12`, `"\x"`, `"\"\\\/\b\f\n\r\t"`, "\"\x01\"", "\"\xff\"", "\"\t\"", `"é` + "\u2028" + `"`,
	`[]`, `[ ]`, `[1]`, `[1,]`, `[,1]`, `[1 2]`, `[1,2`, `{}`, `{ }`, `{"a":1}`, `{"a" : 1 , "b":[{}]}`, `{"a"}`, `{a:1}`, `{"a":1,}`, `{"a":1`, `{1:1}`,
	`{"a":{"b":{"c":[1,2,{"d":null}]}}}`, `[[[[]]]]`, `{}{}`, `1 1`, "\ufeff1",
	strings.Repeat("[", 9999) + strings.Repeat("]", 9999), strings.Repeat("[", 10000) + strings.Repeat("]", 10000),
	strings.Repeat("[", 10001) + strings.Repeat("]", 10001), strings.Repeat(`{"a":`, 10001), strings.Repeat("[", 1<<20),
}

func TestIsJSON(t *testing.T) {
	for _, text := range jsonTexts {
		require.Equal(t, json.Valid([]byte(text)), isJSON([]byte(text), maxDepth), "%.60q", text)
	}
}

// The envelope of a batch does not count against a payload's depth limit.
func TestParseBatchDepth(t *testing.T) {
	for depth, ok := range map[int]bool{maxDepth: true, maxDepth + 1: false} {
		payload := strings.Repeat("[", depth) + strings.Repeat("]", depth)
		_, err := parseBatch([]byte(`{"messages":[{"payload":`+payload+`}]}`), nil)
		require.Equal(t, ok, err == nil, "depth %d: %v", depth, err)
	}
}

// A compressed body is charged for its decompressed size, so parsing must not multiply that.
func TestLongStringsTakeLittleMemory(t *testing.T) {
	testsize.RequireUnlessRace(t, testsize.Medium)
	const size = 1 << 20
	for _, fields := range []string{
		`§:1`, `"key":§`, `"key_encoding":§`, `"payload":§,"payload_encoding":"base64"`, `"id":§`,
		`"headers":{§:""}`, `"headers":{"a":§}`, `"attributes":[{§:""}]`, `"attributes":[{"name":§}]`,
		`"partition":§`, `"delay_ms":§`, `"payload":{§:1}`, `"payload":{§:?}`, `"payload":{§:[`,
		`"payload":{§?`, `"payload":[{"\"\\":{},§:?`,
	} {
		for _, filler := range []string{"\xff", "A"} {
			long := `"` + strings.Repeat(filler, size) + `"`
			body := []byte(`{"messages":[{"payload":1,` + strings.Replace(fields, "§", long, 1) + `}]}`)
			var before, after runtime.MemStats
			runtime.ReadMemStats(&before)
			_, _ = parseBatch(body, nil)
			runtime.ReadMemStats(&after)
			if used := after.TotalAlloc - before.TotalAlloc; used > 2*size {
				t.Errorf("%s with %q took %d times its size", fields, filler, used/size)
			}
		}
	}
}

// isJSON and unquote agree with encoding/json.
func FuzzIsJSON(f *testing.F) {
	for _, text := range jsonTexts {
		if len(text) < 1000 {
			f.Add([]byte(text))
		}
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		require.Equal(t, json.Valid(text), isJSON(text, maxDepth))
		p := batchParser{b: append([]byte(`"`), text...)}
		if quoted, err := p.value(); err == nil {
			var want string
			require.NoError(t, json.Unmarshal(quoted, &want))
			require.Equal(t, want, string(unquote(quoted)))
		}
	})
}

// jsonBatch is a batch as encoding/json decodes it.
type jsonBatch struct {
	Messages []struct {
		Key             string          `json:"key"`
		KeyEncoding     string          `json:"key_encoding"`
		Payload         json.RawMessage `json:"payload"`
		PayloadEncoding string          `json:"payload_encoding"`
		Partition       *int32          `json:"partition"`
		ID              lastValue       `json:"id"`
		Headers         lastValue       `json:"headers"`
		Attributes      lastValue
		DelayMs         lastValue `json:"delay_ms"`
	} `json:"messages"`
}

// lastValue is the last value of a field that is not null.
type lastValue []byte

func (v *lastValue) UnmarshalJSON(b []byte) error {
	if string(b) != "null" {
		*v = bytes.Clone(b)
	}
	return nil
}

// expectAttributes decodes the fields of a message in a tracked topic into e.
func expectAttributes(e *engine.Message, id, headers, delayMs lastValue) bool {
	if id != nil && (jsonv2.Unmarshal(id, &e.ID) != nil || e.ID == "" || len(e.ID) > engine.MaxID) {
		return false
	}
	var ms int64
	if delayMs != nil && (json.Unmarshal(delayMs, &ms) != nil || ms < 0 || ms > engine.MaxDelay.Milliseconds()) {
		return false
	}
	e.Delay = time.Duration(ms) * time.Millisecond
	var all map[string]*string
	if headers != nil && jsonv2.Unmarshal(headers, &all) != nil {
		return false
	}
	e.Headers = map[string]string{}
	size := 0
	for name, value := range all {
		if value == nil || strings.ContainsRune(name, utf8.RuneError) {
			return false
		}
		name = strings.ToLower(name)
		e.Headers[name], size = *value, size+len(name)+len(*value)
	}
	return len(e.Headers) == len(all) && len(all) <= engine.MaxHeaders && size <= engine.MaxHeaderBytes
}

// expectTyped decodes the typed attributes of a message into e.
func expectTyped(e *engine.Message, raw lastValue) bool {
	var list []jsontext.Value
	if raw != nil && jsonv2.Unmarshal(raw, &list, jsontext.AllowDuplicateNames(true)) != nil {
		return false
	}
	for _, element := range list {
		d := json.NewDecoder(bytes.NewReader(element))
		if open, _ := d.Token(); open != json.Delim('{') {
			return false
		}
		fields := map[string]string{"name": "", "type": "", "value": "", "value_encoding": ""}
		for d.More() {
			token, _ := d.Token()
			name := strings.ToLower(token.(string))
			value, _ := d.Token()
			text, isString := value.(string)
			if _, known := fields[name]; !known || !isString || (name == "value_encoding" && text != "" && text != "base64") {
				return false
			}
			fields[name] = text
		}
		if fields["value_encoding"] != "" {
			value, err := base64.StdEncoding.DecodeString(fields["value"])
			if err != nil {
				return false
			}
			fields["value"] = string(value)
		}
		e.Attributes = append(e.Attributes, engine.Attribute{Name: fields["name"], Type: fields["type"], Value: fields["value"]})
	}
	return len(list) <= engine.MaxAttributes
}

// expectBatch is a slow but obviously correct parseBatch, built on encoding/json.
func expectBatch(body []byte) ([]engine.Message, bool) {
	var b jsonBatch
	d := json.NewDecoder(bytes.NewReader(body))
	d.DisallowUnknownFields()
	if d.Decode(&b) != nil || len(b.Messages) == 0 || len(b.Messages) > engine.MaxProduceBatch {
		return nil, false
	}
	if _, err := d.Token(); !errors.Is(err, io.EOF) {
		return nil, false
	}
	var out []engine.Message
	for _, m := range b.Messages {
		e := engine.Message{Key: []byte(m.Key), Payload: m.Payload}
		ok := expectAttributes(&e, m.ID, m.Headers, m.DelayMs) && expectTyped(&e, m.Attributes)
		switch m.KeyEncoding {
		case "":
		case "base64":
			var err error
			e.Key, err = base64.StdEncoding.DecodeString(m.Key)
			ok = ok && err == nil
		default:
			ok = false
		}
		switch m.PayloadEncoding {
		case "":
		case "base64":
			var text string
			ok = ok && (m.Payload == nil || json.Unmarshal(m.Payload, &text) == nil)
			var err error
			e.Payload, err = base64.StdEncoding.DecodeString(text)
			ok = ok && err == nil
		default:
			ok = false
		}
		if m.Partition != nil {
			e.Partition = engine.Pin(*m.Partition)
			ok = ok && e.Partition.Index() >= 0
		}
		if !ok || len(e.Payload) == 0 || len(e.Payload) > engine.MaxPayload || len(e.Key) > engine.MaxKey {
			return nil, false
		}
		out = append(out, e)
	}
	return out, true
}

var batchBodies = []string{
	`{"messages":[{"payload":1,"attributes":[{"name":"A","Type":"Binary","value":"AP8=","value_encoding":"base64"},{}]}]}`,
	`{"messages":[{"payload":1,"attributes":[null]}]}`, `{"messages":[{"payload":1,"attributes":[{"name":null}]}]}`,
	`{"messages":[{"payload":1,"id":"a\u00e9","headers":{ "A" : "b", "c":"" },"delay_ms":5},{"payload":1,"ID":null,"Headers":{},"DELAY_MS":0}]}`,
	`{"messages":[{"payload":1,"id":""}]}`, `{"messages":[{"payload":1,"id":1}]}`, `{"messages":[{"payload":1,"id":"\ud83d"}]}`, "{\"messages\":[{\"payload\":1,\"id\":\"\xff\"}]}",
	`{"messages":[{"payload":1,"headers":{"a":"1","A":"2"}}]}`, `{"messages":[{"payload":1,"headers":{"a":null}}]}`, `{"messages":[{"payload":1,"headers":{"\ud83d":""}}]}`, `{"messages":[{"payload":1,"headers":"a"}]}`,
	`{"messages":[{"payload":1,"delay_ms":1.5}]}`, `{"messages":[{"payload":1,"delay_ms":-1}]}`, `{"messages":[{"payload":1,"delay_ms":9223372036854775807}]}`,
	`{"messages":[{"payload":1}]}`,
	` { "messages" : [ { "payload" : {"a": [1, 2.50]} , "key":"k", "partition":2 } , {"payload":"AP8=","payload_encoding":"base64"} ] } `,
	`{"messages":[{"payload":"text"},{"payload":null},{"payload":[],"key":null,"partition":null,"key_encoding":null,"payload_encoding":null}]}`,
	`{"messages":[{"payload":1,"key":"AP8=","key_encoding":"base64"}]}`, `{"messages":[{"payload":1,"key":"A\/8=","key_encoding":"base64"}]}`,
	`{"messages":[{"payload":1,"key":"é\n\u00e9\ud83d"}]}`, "{\"messages\":[{\"payload\":\"\xff\",\"key\":\"\xff\"}]}",
	`{"Messages":[{"PAYLOAD":1,"Key":"x"}]}`, `{"messages":[{"payload":1,"payload":2,"key":"a","key":null}]}`,
	`{"messages":[{"payload":1}],"messages":[{"payload":2}]}`, `{"messages":[{"payload":1}],"messages":null}`,
	`{"mess\u0061ges":[{"p\u0061yload":1}]}`, `{"messages":[{"payload":"","payload_encoding":"base64"}]}`, `{"messages":[{"payload":null,"payload_encoding":"base64"}]}`,
	`{"messages":[{"payload":1,"payload_encoding":"base64"}]}`, `{"messages":[{"payload":"*","payload_encoding":"base64"}]}`, `{"messages":[{"payload":"AA==","payload_encoding":""}]}`,
	`{"messages":[{"payload":null,"payload_encoding":""}]}`, `{"messages":[{"payload":1,"partition":1.0}]}`, `{"messages":[{"payload":1,"partition":1e0}]}`, `{"messages":[{"payload":1,"partition":-1}]}`,
	`{"messages":[{"payload":1,"partition":"1"}]}`, `{"messages":[{"payload":1,"partition":99999999999}]}`, `{"messages":[{"payload":1,"key":1}]}`, `{"messages":[{"payload":1,"x":1}]}`,
	`{"messages":[{}]}`, `{"messages":[null]}`, `{"messages":[1]}`, `{"messages":[]}`, `{"messages":null}`, `{"messages":{}}`, `{"messages":[{"payload":1},]}`, `{"messages":[{"payload":1}`,
	`{"messages":[{"payload":1}]}x`, `{}`, `null`, `[]`, ``, `{"x":1}`, `{"messages":[{"payload":01}]}`, `{"messages":[{"payload":"AAAA\nAAAA","payload_encoding":"base64"}]}`,
	`{"messages":[{"payload":1` + strings.Repeat(`},{"payload":1`, 999) + `}]}`, `{"messages":[{"payload":1` + strings.Repeat(`},{"payload":1`, 1000) + `}]}`,
}

// requireSameBatch checks the parser against encoding/json.
func requireSameBatch(t *testing.T, body []byte) {
	t.Helper()
	want, ok := expectBatch(bytes.Clone(body))
	got, err := parseBatch(bytes.Clone(body), nil)
	require.Equal(t, ok, err == nil, "%.200q: %v", body, err)
	if !ok {
		require.Contains(t, []int{400, 413}, statusOf(err))
		require.True(t, utf8.ValidString(textOf(err)))
		return
	}
	require.Len(t, got, len(want))
	for i := range want {
		require.Equal(t, want[i].Partition.Index(), got[i].Partition.Index(), "%.200q", body)
		require.Equal(t, string(want[i].Key), string(got[i].Key), "%.200q", body)
		require.Equal(t, string(want[i].Payload), string(got[i].Payload), "%.200q", body)
		require.Equal(t, []any{want[i].ID, want[i].Delay}, []any{got[i].ID, got[i].Delay}, "%.200q", body)
		require.Equal(t, want[i].Attributes, got[i].Attributes, "%.200q", body)
		require.True(t, maps.Equal(want[i].Headers, got[i].Headers), "%.200q", body)
	}
}

func TestParseBatch(t *testing.T) {
	for _, body := range batchBodies {
		requireSameBatch(t, []byte(body))
	}
}

func FuzzParseBatch(f *testing.F) {
	for _, body := range batchBodies {
		if len(body) < 1000 {
			f.Add([]byte(body))
		}
	}
	f.Fuzz(func(t *testing.T, body []byte) { requireSameBatch(t, body) })
}

// The parser's memory use does not grow with excess elements.
func TestParseBatchStops(t *testing.T) {
	body := []byte(`{"messages":[{"payload":1}` + strings.Repeat(`,{"payload":1}`, 1<<20) + `]}`)
	list := make([]engine.Message, 0, engine.MaxProduceBatch)
	allocs := testing.AllocsPerRun(3, func() {
		_, err := parseBatch(body, list)
		require.Equal(t, 400, statusOf(err))
	})
	require.Less(t, allocs, 30.0)
	p := batchParser{b: body}
	require.Error(t, p.parse())
	require.Less(t, p.i, 20000, "the parser read past the message limit")
}

func BenchmarkParseBatch(b *testing.B) {
	payload := `{"id":123456,"customer":"c-77","items":[{"sku":"abc","n":2},{"sku":"def","n":1}],"note":"` + strings.Repeat("x", 150) + `"}`
	body := []byte(`{"messages":[{"key":"k","payload":` + payload + `}` + strings.Repeat(`,{"key":"k","payload":`+payload+`}`, 99) + `]}`)
	list := make([]engine.Message, 0, 100)
	b.SetBytes(int64(len(body)))
	b.ReportAllocs()
	for b.Loop() {
		if _, err := parseBatch(body, list[:0]); err != nil {
			b.Fatal(err)
		}
	}
}

func BenchmarkIsJSON(b *testing.B) {
	payload := []byte(`{"id":123456,"customer":"c-77","items":[{"sku":"abc","n":2},{"sku":"def","n":1}],"note":"` + strings.Repeat("x", 900) + `"}`)
	for name, valid := range map[string]func([]byte) bool{"jsontext": func(b []byte) bool { return isJSON(b, maxDepth) }, "encoding/json": json.Valid} {
		b.Run(name, func(b *testing.B) {
			b.SetBytes(int64(len(payload)))
			for b.Loop() {
				valid(payload)
			}
		})
	}
}
