package engine

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine/private"
	"narad/segment"
)

func TestInvalidAttributes(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		spec := hourly(0)
		spec.Expire = true
		l.topic(spec)
		l.produce("t", "a")
		d, many := l.mustConsume("t"), map[string]string{}
		for i := range MaxHeaders + 1 {
			many[fmt.Sprint(i)] = ""
		}
		l.call(func(e *core) {
			for want, m := range map[string]Message{
				"1 to 128 bytes":     {ID: strings.Repeat("x", MaxID+1)},
				"control characters": {ID: "a\r\nb"},
				"0 to 8760h":         {Delay: -1},
				"less than 1h":       {Delay: time.Hour},
				"33 headers":         {Headers: many},
				`header "A"`:         {Headers: map[string]string{"A": ""}},
				`header "a"`:         {Headers: map[string]string{"a": "\xff"}},
				"16385 bytes":        {Headers: map[string]string{"a": strings.Repeat("x", MaxHeaderBytes)}},
				"17 attributes":      {Attributes: make([]Attribute, MaxAttributes+1)},
				"a name and a type":  {Attributes: []Attribute{{Name: "a"}}},
				"or the type Binary": {Attributes: []Attribute{{Name: "a", Type: "BinaryX", Value: "\xff"}}},
				`"a" is repeated`:    {Attributes: []Attribute{{Name: "a", Type: "S"}, {Name: "A", Type: "S"}, {Name: "a", Type: "S"}}},
				"1064961 bytes":      {Attributes: []Attribute{{Name: "a", Type: "S", Value: strings.Repeat("x", MaxMessageBytes-2)}}},
				"fields":             {messageInternals: messageInternals{Fields: segment.Fields{9, 9}}},
			} {
				m.Topic, m.Payload = "t", []byte("p")
				require.ErrorContains(t, e.Produce(m), want)
			}
			for _, name := range []string{"", "a b", "a{"} {
				require.ErrorIs(t, checkHeaders(map[string]string{name: ""}), ErrInvalid, name)
			}
			require.ErrorIs(t, checkHeaders(map[string]string{"a": "\x7f"}), ErrInvalid)
			require.NoError(t, checkHeaders(map[string]string{"az.09_-": "a\tb"}))
			for _, name := range []string{"", "a\n", strings.Repeat("x", MaxAttributeName+1)} {
				typed := []Attribute{{Name: name, Type: "S"}}
				err := e.Produce(Message{Topic: "t", Payload: []byte("p"), Attributes: typed})
				require.ErrorContains(t, err, "a name and a type")
			}
			late := Message{Topic: "t", Payload: []byte("p"), Delay: MaxDelay + 1}
			require.ErrorContains(t, e.Produce(late), "0 to 8760h")
			require.ErrorIs(t, e.Apply("t", d.Handle, private.Action{Op: private.OpReject}), ErrNoDeadLetterTopic)
			require.ErrorIs(t, e.Apply("t", d.Handle, private.Action{Op: private.OpExtend, For: -1}), ErrInvalid)
			require.ErrorIs(t, e.Apply("t", d.Handle, private.Action{Op: private.OpExtend, For: MaxVisibility + 1}), ErrInvalid)
			tooLong := private.Action{Op: private.OpNackAfter, For: MaxDelay + 1}
			err := e.Apply("t", d.Handle, tooLong)
			require.ErrorIs(t, err, ErrInvalid)
			require.ErrorContains(t, err, "0 to 8760h")
		})
		require.NoError(t, l.ack(d))
		l.requireEmpty("t", time.Second)
	})
}
