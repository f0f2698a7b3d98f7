package metastore

import (
	"encoding/json"
	"testing"

	"github.com/stretchr/testify/require"
)

// Valid labels come back from their JSON unchanged, or else replicas would differ from the leader.
func FuzzLabels(f *testing.F) {
	f.Add("a", "<\u2028\x00", "é", "")
	f.Add("a", "\xff", "", "b")
	f.Fuzz(func(t *testing.T, k1, v1, k2, v2 string) {
		m := map[string]string{k1: v1}
		m[k2] = v2
		a := Annotations{Tags: NewLabels(m)}
		require.Equal(t, m, a.Tags.Map())
		value, found := a.Tags.Get(k2)
		require.Equal(t, []any{v2, true, len(m)}, []any{value, found, a.Tags.Len()})
		if a.Validate(true) != nil {
			return
		}
		text, err := encodeJSON(a)
		require.NoError(t, err)
		var back Annotations
		require.NoError(t, json.Unmarshal(text, &back))
		require.Equal(t, a, back)
	})
}
