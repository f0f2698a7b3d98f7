package client

import (
	"context"
	"encoding/json"
	"net/http"

	"narad/internal/frames"
)

// Restored is a message that returns from a backup. Its ID only names it, as with NoDedup. An
// ordered topic accepts it even with a Delay, or without a Key.
type Restored struct {
	Outgoing `json:"-"`
	// DeadLetter, if set, makes it a dead letter that a redrive returns to [DeadLetter.Topic]. It
	// needs a tracked topic.
	DeadLetter *DeadLetter `json:"dead_letter,omitempty"`
	// NoCopies keeps it from the topic's children, which have had it already.
	NoCopies bool `json:"no_copies,omitempty"`
	// Token, at most 128 bytes, makes it safe to repeat in a tracked topic: of the messages with
	// the same Token and Key, only the first is delivered, within the deduplication window.
	Token string `json:"token,omitempty"`
	// SentMs is when it was first produced, which begins that window. The default is now.
	SentMs int64 `json:"sent_at_ms,omitempty"`
	// Dedup makes it its producer's again, who can then cancel it. Without a Token it is also
	// idempotent as it was before, both for that producer and for a repeat of this call.
	Dedup *Dedup `json:"dedup,omitempty"`
	// TopicID is the [Topic.ID] of a topic that is being restored, for all messages of a batch or
	// none. No schema or size limit then applies, and the batch is refused once the topic has
	// another ID, or the restore has ended.
	TopicID string `json:"topic_id,omitempty"`
}

// Dedup is what the repeats of an idempotent message share with it, apart from its key.
type Dedup struct {
	Hash      []byte `json:"hash"`      // of its producer and its ID
	Partition int64  `json:"partition"` // the one that its producer asked for, or negative
}

// RestoreBatch is like [Client.ProduceBatch] for messages from a backup, which a delay child
// accepts too. It requires an admin.
func (c *Client) RestoreBatch(ctx context.Context, topic string, messages []Restored) error {
	if len(messages) == 0 {
		return nil
	}
	var body []byte
	for i := range messages {
		m := &messages[i]
		restored, err := json.Marshal(m)
		if err != nil {
			return err
		}
		body = frames.Append(body, func(dst []byte) []byte {
			begin := len(dst)
			if dst = m.appendFields(dst); len(dst) == begin {
				dst = append(dst, '{')
			} else {
				dst[len(dst)-1] = ',' // in place of the closing brace
			}
			return append(append(append(dst, `"restored":`...), restored...), '}')
		}, m.Payload)
	}
	_, err := c.do(ctx, call{
		method: http.MethodPost, path: topicPath(topic, "/messages/restore"),
		kind: framesBody, body: body, want: http.StatusAccepted, into: batchAccepted{},
	})
	return err
}
