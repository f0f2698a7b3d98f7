package server

import (
	"bytes"
	"encoding/json"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/internal/frames"
)

func frameOf(fields, payload string) []byte {
	return frames.Append(nil, func(b []byte) []byte { return append(b, fields...) }, []byte(payload))
}

func TestParseFrames(t *testing.T) {
	got, err := parseFrames(append(frameOf("", `"a"`), frameOf(`{"key":"k","partition":2}`, " \xff")...), nil)
	require.NoError(t, err)
	require.Equal(t, []engine.Message{
		{Payload: []byte(`"a"`)},
		{Key: []byte("k"), Partition: engine.Pin(2), Payload: []byte(" \xff")},
	}, got)

	good := frameOf("{}", "x")
	for want, body := range map[string][]byte{
		"1 to 1000 messages":                      nil,
		"must contain 1 to 1000":                  bytes.Repeat(good, engine.MaxProduceBatch+1),
		"message 1: the body ends within a frame": append(frameOf("", "x"), good[:len(good)-1]...),
		"message 0: payload must not be empty":    frameOf("{}", ""),
		"message 0: the fields of a frame":        frameOf(`{"payload":1}`, "x"),
		"without payload and payload_encoding":    frameOf(`{"payload_encoding":"base64"}`, `"AA=="`),
		"must be empty, or a JSON object":         frameOf(`[]`, "x"),
		`unknown field "colour"`:                  frameOf(`{"colour":1}`, "x"),
		"message 0: ":                             frameOf(`{}{}`, "x"),
	} {
		_, err := parseFrames(body, nil)
		require.ErrorContains(t, err, want)
		require.Equal(t, 400, statusOf(err), want)
	}
}

// FuzzParseFrames checks that a body of frames means what the same batch means in JSON.
func FuzzParseFrames(f *testing.F) {
	f.Add(frameOf("", "x"))
	f.Add(append(frameOf(`{"key":"AP8=","key_encoding":"base64"}`, "null"), frameOf(` {"id":"a","delay_ms":1} `, "\xff")...))
	f.Add(frameOf(`{"headers":{"a":"b"},"attributes":[{"name":"n","type":"String","value":"v"}]}`, "{}"))
	f.Fuzz(func(t *testing.T, body []byte) {
		got, err := parseFrames(bytes.Clone(body), nil)
		if err != nil {
			require.Contains(t, []int{400, 413}, statusOf(err))
			return
		}
		for _, m := range got {
			var fields, payload []byte
			fields, payload, body, err = frames.Cut(body)
			require.NoError(t, err)
			encoded, _ := json.Marshal(payload)
			batch := `{"messages":[{"payload_encoding":"base64","payload":` + string(encoded)
			if rest := bytes.Trim(fields, " \t\r\n"); len(rest) > 0 && len(bytes.TrimSpace(rest[1:len(rest)-1])) > 0 {
				batch += "," + string(rest[1:len(rest)-1])
			}
			want, err := parseBatch([]byte(batch+"}]}"), nil)
			require.NoError(t, err)
			require.Equal(t, want[0], m)
		}
		require.Empty(t, body)
	})
}
