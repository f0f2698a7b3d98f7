package width

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"narad/client"
)

// word draws n letters.
func (r *run) word(n int) string {
	letters := make([]byte, n)
	for i := range letters {
		letters[i] = 'a' + byte(r.rand.IntN(26))
	}
	return string(letters)
}

// name draws a name for a topic, a user, a key or an ID.
func (r *run) name() string { return r.word(10 + r.rand.IntN(10)) }

func (r *run) names(n int) []string {
	names := make([]string, n)
	for i := range names {
		names[i] = r.name()
	}
	return names
}

// anyTopic draws one of the scene's topics.
func (r *run) anyTopic() string { return r.topics[r.rand.IntN(len(r.topics))] }

// trait changes a message.
type trait func(*run, *client.Outgoing)

// messages draws n messages of about 200 bytes. Each payload begins with its index.
func (r *run) messages(n int, traits ...trait) []client.Outgoing {
	all := make([]client.Outgoing, n)
	for i := range all {
		all[i].Payload = fmt.Appendf(nil, `{"n":%d,"text":%q}`, i, r.word(50+r.rand.IntN(250)))
		for _, apply := range traits {
			apply(r, &all[i])
		}
	}
	return all
}

// indexOf returns the index with which a payload begins, or -1.
func indexOf(payload []byte) int {
	digits, _, _ := bytes.Cut(bytes.TrimPrefix(payload, []byte(`{"n":`)), []byte(","))
	i, err := strconv.Atoi(string(digits))
	if err != nil {
		return -1
	}
	return i
}

// addField adds a string to a message's payload.
func addField(m *client.Outgoing, name, value string) {
	m.Payload = fmt.Appendf(m.Payload[:len(m.Payload)-1], ",%q:%q}", name, value)
}

func withID(r *run, m *client.Outgoing) { m.ID = r.name() }

// delayed makes a message wait for 10 to 15 minutes, which is the most that SQS allows.
func delayed(r *run, m *client.Outgoing) {
	m.Delay = 10*time.Minute + time.Duration(r.rand.Int64N(int64(5*time.Minute))).Truncate(time.Millisecond)
}

// soon makes a message wait for a moment.
func soon(r *run, m *client.Outgoing) { m.Delay = time.Duration(1+r.rand.IntN(200)) * time.Millisecond }

// withKeys draws n keys, and returns a trait that gives a message one of them.
func (r *run) withKeys(n int) trait {
	keys := r.names(n)
	return func(r *run, m *client.Outgoing) { m.Key = []byte(keys[r.rand.IntN(n)]) }
}

// schemaOf returns a schema for messages with the given further fields.
func schemaOf(fields []string) json.RawMessage {
	properties := object{"n": object{"type": "integer"}, "text": object{"type": "string"}}
	for _, name := range fields {
		properties[name] = object{"type": "string", "maxLength": 100}
	}
	schema, _ := json.Marshal(object{"type": "object", "properties": properties, "additionalProperties": false})
	return schema
}

// file writes a file for a command, and returns its path.
func (r *run) file(content []byte) string {
	path := filepath.Join(r.dir, r.name())
	r.check(os.WriteFile(path, content, 0o600))
	return path
}
