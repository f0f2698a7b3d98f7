package engine_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/engine/private"
	"narad/segment"
	"narad/sim/enginetest"
)

func TestInvalidAttributes(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		spec := enginetest.HourlySpec(0)
		spec.Expire = true
		l.CreateTopic(spec)
		l.Produce("t", "a")
		d, many := l.MustConsume("t"), map[string]string{}
		for i := range engine.MaxHeaders + 1 {
			many[fmt.Sprint(i)] = ""
		}
		l.Call(func(e *engine.Core) {
			var malformed engine.Message
			malformed.Fields = segment.Fields{9, 9}
			for want, m := range map[string]engine.Message{
				"1 to 128 bytes":     {ID: strings.Repeat("x", engine.MaxID+1)},
				"control characters": {ID: "a\r\nb"},
				"0 to 8760h":         {Delay: -1},
				"less than 1h":       {Delay: time.Hour},
				"33 headers":         {Headers: many},
				`header "A"`:         {Headers: map[string]string{"A": ""}},
				`header "a"`:         {Headers: map[string]string{"a": "\xff"}},
				"16385 bytes":        {Headers: map[string]string{"a": strings.Repeat("x", engine.MaxHeaderBytes)}},
				"17 attributes":      {Attributes: make([]engine.Attribute, engine.MaxAttributes+1)},
				"a name and a type":  {Attributes: []engine.Attribute{{Name: "a"}}},
				"or the type Binary": {Attributes: []engine.Attribute{{Name: "a", Type: "BinaryX", Value: "\xff"}}},
				`"a" is repeated`:    {Attributes: []engine.Attribute{{Name: "a", Type: "S"}, {Name: "A", Type: "S"}, {Name: "a", Type: "S"}}},
				"1064961 bytes":      {Attributes: []engine.Attribute{{Name: "a", Type: "S", Value: strings.Repeat("x", engine.MaxMessageBytes-2)}}},
				"fields":             malformed,
			} {
				m.Topic, m.Payload = "t", []byte("p")
				require.ErrorContains(t, e.Produce(m), want)
			}
			for _, name := range []string{"", "a b", "a{"} {
				require.ErrorIs(t, engine.CheckHeaders(map[string]string{name: ""}), engine.ErrInvalid, name)
			}
			require.ErrorIs(t, engine.CheckHeaders(map[string]string{"a": "\x7f"}), engine.ErrInvalid)
			require.NoError(t, engine.CheckHeaders(map[string]string{"az.09_-": "a\tb"}))
			for _, name := range []string{"", "a\n", strings.Repeat("x", engine.MaxAttributeName+1)} {
				typed := []engine.Attribute{{Name: name, Type: "S"}}
				err := e.Produce(engine.Message{Topic: "t", Payload: []byte("p"), Attributes: typed})
				require.ErrorContains(t, err, "a name and a type")
			}
			late := engine.Message{Topic: "t", Payload: []byte("p"), Delay: engine.MaxDelay + 1}
			require.ErrorContains(t, e.Produce(late), "0 to 8760h")
			require.ErrorIs(t, e.Apply("t", d.Handle, private.Action{Op: private.OpReject}), engine.ErrNoDeadLetterTopic)
			require.ErrorIs(t, e.Apply("t", d.Handle, private.Action{Op: private.OpExtend, For: -1}), engine.ErrInvalid)
			require.ErrorIs(t, e.Apply("t", d.Handle, private.Action{Op: private.OpExtend, For: engine.MaxVisibility + 1}), engine.ErrInvalid)
			tooLong := private.Action{Op: private.OpNackAfter, For: engine.MaxDelay + 1}
			err := e.Apply("t", d.Handle, tooLong)
			require.ErrorIs(t, err, engine.ErrInvalid)
			require.ErrorContains(t, err, "0 to 8760h")
		})
		require.NoError(t, l.Ack(d))
		l.RequireEmpty("t", time.Second)
	})
}
