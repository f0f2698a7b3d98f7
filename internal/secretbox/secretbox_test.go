package secretbox

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestDecrypt(t *testing.T) {
	const s = Secret("one")
	box := s.Encrypt("text", Bind("a", "bc"), [SaltBytes]byte{1})
	require.NotContains(t, string(box), "text")

	text, err := Decrypt(box, Bind("a", "bc"), s.Version(), "", "two", s)
	require.NoError(t, err)
	require.Equal(t, "text", text)
	_, err = Decrypt(box, Bind("ab", "c"), s.Version(), s)
	require.ErrorIs(t, err, ErrAltered)
	_, err = Decrypt(box, Bind("a", "bc"), s.Version(), "", "two")
	require.ErrorIs(t, err, ErrOtherSecret)
}
