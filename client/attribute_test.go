package client

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestMessageHasItsAttributes(t *testing.T) {
	var m Message
	require.NoError(t, m.UnmarshalJSON([]byte(`{"payload":1,"attributes":[
		{"name":"N","type":"Binary","value":"/w==","value_encoding":"base64"},
		{"name":"n","type":"String","value":"/w=="}]}`)))
	require.Equal(t, []Attribute{{"N", "Binary", []byte{0xff}}, {"n", "String", []byte("/w==")}}, m.Attributes)
}
